// Runs a script that prepares a part of the site, and records its progress for the waiting visitor.

import { fork } from 'node:child_process'
import { join } from 'node:path'
import { stripVTControlCharacters } from 'node:util'
import { root } from '../paths.ts'

/** A server can print without end, so older output is dropped. */
const OUTPUT_LENGTH_MAX = 4_000

export type JobState =
  | { readonly kind: 'working' | 'built' | 'failed' }
  | { readonly kind: 'serving'; readonly url: string }

export interface JobCommand {
  /** The script's path inside scripts/. */
  readonly script: string
  readonly args: readonly string[]
  readonly env?: NodeJS.ProcessEnv
}

export class Job {
  readonly startedAtMs = Date.now()
  state: JobState = { kind: 'working' }
  output = ''

  /** Resolves once the script has ended, or has sent us the URL of a server that it runs. */
  run({ script, args, env }: JobCommand): Promise<void> {
    const child = fork(join(root, 'scripts', script), args, {
      cwd: root,
      env: { ...process.env, ...env },
      silent: true,
    })

    const stop = () => child.kill()
    process.once('exit', stop)

    child.on('error', (error) => this.#record(error.message))

    for (const stream of [child.stdout, child.stderr]) {
      stream?.setEncoding('utf8').on('data', (text: string) => this.#record(text))
    }

    return new Promise((resolve) => {
      child.once('message', (url) => {
        this.state = { kind: 'serving', url: String(url) }
        resolve()
      })

      child.once('close', (code) => {
        process.off('exit', stop)
        this.state = { kind: code === 0 && this.state.kind === 'working' ? 'built' : 'failed' }
        resolve()
      })
    })
  }

  #record(text: string): void {
    this.output = (this.output + stripVTControlCharacters(text)).slice(-OUTPUT_LENGTH_MAX)
  }
}
