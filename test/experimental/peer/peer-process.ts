// Runs `npx waypost peer` in a child process.

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { root } from '../../../scripts/paths.ts'
import type { Sample } from './probe.ts'

export async function until<Value>(
  what: string,
  read: () => Value,
  timeoutMs = 90_000,
): Promise<Value> {
  for (const endMs = performance.now() + timeoutMs; performance.now() < endMs; await sleep(50)) {
    const value = read()
    if (value) {
      return value
    }
  }

  throw new Error(`timed out waiting for ${what}`)
}

/**
 * Disables V8's compilers, because optimized code and its data would grow the heap for days and
 * hide a leak.
 */
const NO_COMPILERS = ['--no-turbofan', '--no-maglev', '--no-sparkplug']

export class PeerProcess {
  output = ''
  readonly #child: ChildProcess
  /** Resolves to the exit code. */
  readonly ended: Promise<unknown>

  constructor(args: readonly string[], env: Readonly<Record<string, string>> = {}) {
    this.#child = fork(join(root, 'cli', 'index.ts'), ['peer', ...args], {
      execArgv: [
        '--expose-gc',
        ...(env.CLOCK_JUMPS ? NO_COMPILERS : []),
        '--import',
        new URL('probe.ts', import.meta.url).href,
      ],
      env: { ...process.env, ...env },
      silent: true,
    })

    for (const stream of [this.#child.stdout, this.#child.stderr]) {
      stream?.on('data', (text) => {
        this.output += text
      })
    }

    this.ended = once(this.#child, 'close').then(([code]) => code)
  }

  /** Resolves to the first capture group once the output matches the pattern. */
  async prints(pattern: RegExp): Promise<string> {
    await until(`${pattern}`, () => pattern.test(this.output) || this.#child.stdout?.closed).catch(
      () => {},
    )

    const match = pattern.exec(this.output)
    if (match === null) {
      throw new Error(`the peer did not print ${pattern}:\n${this.output}`)
    }

    return match[1] ?? ''
  }

  async ask(message: 'sample' | number): Promise<Sample> {
    this.#child.send(message)
    return (await once(this.#child, 'message'))[0]
  }

  stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<unknown> {
    this.#child.kill(signal)
    return this.ended
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop('SIGKILL')
  }
}
