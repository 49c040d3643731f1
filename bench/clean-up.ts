// Removes what a benchmark has set up in the operating system, even if this process is killed.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { root } from '../scripts/paths.ts'

/**
 * Runs a shell command when the result is disposed, or when this process ends. The shell waits for
 * the end of its input, which the kernel closes in either case.
 */
export function cleanUpAfter(command: string): AsyncDisposable {
  const shell = spawn('sh', ['-c', `read -r _; ${command}`], {
    cwd: root,
    stdio: ['pipe', 'ignore', 'inherit'],
    detached: true, // Ctrl-C must not reach it.
  })

  const exited = once(shell, 'exit')

  return {
    async [Symbol.asyncDispose]() {
      shell.stdin.end()
      const [status] = await exited
      if (status !== 0) {
        throw new Error(`\`${command}\` exited with status ${status}`)
      }
    },
  }
}
