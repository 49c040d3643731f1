// Starts a Node peer in a separate process, and calls its functions. Long-running tests use this to
// run peers inside network namespaces.

import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { buildSync } from 'esbuild'
import { dist } from '../../../scripts/paths.ts'
import { logStreams } from '../../support/servers/child-output.ts'
import type { calls } from './agent-calls.ts'

type Calls = typeof calls

export interface Agent extends Disposable {
  <Name extends keyof Calls>(
    name: Name,
    ...args: Parameters<Calls[Name]>
  ): Promise<Awaited<ReturnType<Calls[Name]>>>
}

const PROGRAM = join(dist, 'node-agent.js')
let isBuilt = false

/**
 * Starts an agent. `prefix` is a wrapper command to run the agent with, such as
 * `ip netns exec NAME`.
 */
export function startAgent(prefix: readonly string[] = []): Agent {
  // A bundle starts five times faster than the sources.
  const entryPoints = [join(import.meta.dirname, 'agent-calls.ts')]
  if (!isBuilt) {
    buildSync({
      entryPoints,
      outfile: PROGRAM,
      bundle: true,
      format: 'esm',
      packages: 'external',
      platform: 'node',
    })
  }

  isBuilt = true
  const [command = '', ...words] = [...prefix, process.execPath, '--no-warnings', PROGRAM]
  const child = spawn(command, words, {
    stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
    serialization: 'advanced',
  })
  logStreams(child.stdout, child.stderr)

  const waiting: PromiseWithResolvers<unknown>[] = []
  child.on('message', ([id, result, error]: [number, unknown, string?]) =>
    error === undefined ? waiting[id]?.resolve(result) : waiting[id]?.reject(new Error(error)),
  )
  child.on('exit', (code, signal) => {
    for (const { reject } of waiting) {
      reject(new Error(`the agent process exited with ${code ?? signal}`))
    }
  })

  const call = (name: string, ...args: unknown[]) => {
    const answer = Promise.withResolvers()
    child.send([waiting.push(answer) - 1, name, args])
    return answer.promise
  }

  return Object.assign(call, { [Symbol.dispose]: () => void child.kill() }) as Agent
}
