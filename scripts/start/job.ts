// Runs a script that prepares a part of the site, and records its progress for the waiting visitor.
// The script announces each of its steps by printing a line that ends in " …".

import { fork } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { stripVTControlCharacters } from 'node:util'
import { root } from '../paths.ts'

/** A server can print without end, so older output is dropped. */
const OUTPUT_LENGTH_MAX = 4_000

const STEP_ENDING = ' …'

export type JobState =
  | { readonly kind: 'working' | 'built' | 'failed' }
  | { readonly kind: 'serving'; readonly url: string }

export interface JobCommand {
  /** The script's path inside scripts/. */
  readonly script: string
  readonly args: readonly string[]
}

export interface Step {
  readonly text: string
  /** A step lasts until the next one starts. */
  readonly startedAtMs: number
}

export class Job {
  readonly startedAtMs = Date.now()
  readonly steps: Step[] = []
  state: JobState = { kind: 'working' }
  output = ''

  beginStep(text: string): void {
    this.steps.push({ text, startedAtMs: Date.now() })
  }

  /** Resolves once the script has ended, or has sent us the URL of a server that it runs. */
  run({ script, args }: JobCommand): Promise<void> {
    this.beginStep('Loading the tools')

    const child = fork(join(root, 'scripts', script), args, { cwd: root, silent: true })

    const stop = () => child.kill()
    process.once('exit', stop)

    child.on('error', (error) => this.#record(error.message))

    for (const stream of [child.stdout, child.stderr]) {
      if (stream !== null) {
        createInterface(stream).on('line', (line) => this.#record(line))
      }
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

  #record(rawLine: string): void {
    const line = stripVTControlCharacters(rawLine)
    this.output = `${this.output}${line}\n`.slice(-OUTPUT_LENGTH_MAX)

    if (this.state.kind === 'working' && line.endsWith(STEP_ENDING)) {
      this.beginStep(line.slice(0, -STEP_ENDING.length))
    }
  }
}
