// Runs the workerd binary that comes with wrangler, for `npx waypost serve`. Local development uses
// ../local-edge/miniflare.ts instead.

import { type ChildProcess, spawn } from 'node:child_process'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { Readable } from 'node:stream'
import { CommandError } from '../terminal.ts'

/** workerd normally listens within seconds, even if it bundles the Worker and joins a cluster. */
const START_TIMEOUT_MS = 60_000

export interface ProcessOptions {
  /** A folder from which workerd can be imported, such as that of wrangler. */
  readonly resolveFrom: string
  readonly env?: NodeJS.ProcessEnv
  /** Receives workerd's output, which otherwise goes to the terminal. */
  readonly onLog?: (text: string) => void
}

export interface Workerd {
  readonly child: ChildProcess
  /**
   * Resolves once all sockets listen. If that fails, it rejects after the process has ended.
   * `sparePorts` are those of the Worker's additional isolates (`spareIsolates`), if it has any.
   */
  readonly listening: Promise<{ readonly port: number; readonly sparePorts: readonly number[] }>
  /** Resolves when workerd exits, for any reason. */
  readonly ended: Promise<void>
  /** Kills workerd. With `graceMs`, it first gets SIGTERM and that much time to exit by itself. */
  stop(graceMs?: number): Promise<void>
}

/** Runs `workerd serve` with a configuration whose main socket is named `http`. */
export function spawnWorkerd(
  args: readonly string[],
  options: ProcessOptions,
  socketCount = 1,
): Workerd {
  const { resolveFrom, env, onLog } = options
  const require = createRequire(join(resolveFrom, 'package.json'))
  const binary: string = require('workerd').default

  const output = onLog === undefined ? 'inherit' : 'pipe'
  const child = spawn(binary, ['serve', '--experimental', '--control-fd=3', ...args], {
    stdio: ['ignore', output, output, 'pipe'],
    env: { ...process.env, ...env },
  })

  if (onLog !== undefined) {
    child.stdout?.setEncoding('utf8').on('data', onLog)
    child.stderr?.setEncoding('utf8').on('data', onLog)
  }

  const kill = () => child.kill('SIGKILL')
  process.once('exit', kill)

  const ended = waitForEnd(child, output).then(() => {
    process.off('exit', kill)
  })

  const stop = (graceMs = 0) => {
    child.kill(graceMs > 0 ? 'SIGTERM' : 'SIGKILL')
    setTimeout(kill, graceMs).unref()
    return ended
  }

  const listening = waitForPorts(child, socketCount).catch(async (error) => {
    await stop()
    throw error
  })

  return { child, listening, ended, stop }
}

/** Resolves when the process has ended, or could not be started. */
function waitForEnd(child: ChildProcess, output: 'inherit' | 'pipe'): Promise<void> {
  // Piped output may still arrive after 'exit', but not after 'close'.
  const lastEvent = output === 'pipe' ? 'close' : 'exit'

  return new Promise((resolve) => {
    child.once('error', () => resolve())
    child.once(lastEvent, () => resolve())
  })
}

/** workerd reports the port of each socket as a line of JSON on file descriptor 3. */
function waitForPorts(child: ChildProcess, socketCount: number): Workerd['listening'] {
  return new Promise((resolve, reject) => {
    const fail = (reason: string) => {
      clearTimeout(timer)
      reject(new CommandError(`The edge did not start: ${reason}.`))
    }

    const timer = setTimeout(
      () => fail(`no answer in ${START_TIMEOUT_MS / 1_000} s`),
      START_TIMEOUT_MS,
    )
    child.once('error', (error) => fail(error.message))
    child.once('exit', (code, signal) => fail(`workerd ended with ${signal ?? `code ${code}`}`))

    const ports = new Map<string, number>()
    createInterface(child.stdio[3] as Readable).on('line', (line) => {
      const report: { event: string; socket: string; port: number } = JSON.parse(line)
      if (report.event === 'listen') {
        ports.set(report.socket, report.port)
      }

      const port = ports.get('http')
      if (port !== undefined && ports.size >= socketCount) {
        clearTimeout(timer)
        const spares = [...ports].filter(([name]) => name.startsWith('spare'))
        resolve({ port, sparePorts: spares.map(([, sparePort]) => sparePort) })
      }
    })
  })
}
