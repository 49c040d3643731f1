// `npm start` runs the whole edge locally. It starts wrangler's local mode with state that persists between runs, prints the address once
// /health responds, and stops all child processes when it exits.

import { type ChildProcess, spawn } from 'node:child_process'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { ensureDevVars } from '../cli/dev-vars.ts'
import { root } from './paths.ts'
import { isFree } from './ports.ts'

const PORT_DEFAULT = 8787
const PORTS_TRIED_MAX = 20

// A cold start, including the dashboard build, takes about 5 s on two busy cores.
const START_MS_MAX = 90_000

// workerd closes its sockets and databases in well under a second, so any process still running after this time is stuck.
const STOP_MS_MAX = 5_000

const PARENT_CHECK_MS = 250

const STATE_FOLDER = '.wrangler/state'

function fail(problem: string): never {
  process.stderr.write(`${problem}\n`)
  process.exit(1)
}

/** Reads the port argument. Without a preceding `--`, npm consumes the `--port` flag itself and passes on only the number. */
function portArgument(): string | undefined {
  try {
    const { values, positionals } = parseArgs({
      options: { port: { type: 'string', short: 'p' } },
      allowPositionals: true,
    })
    return values.port ?? positionals[0]
  } catch (error) {
    return fail(`${error instanceof Error ? error.message : error}\nusage: npm start -- [--port <number>]`)
  }
}

/** Returns the port given on the command line or in the environment. If one is given, no other port is tried. */
function requestedPort(): number | undefined {
  const text = portArgument() ?? process.env.PORT
  if (text === undefined || text === '') return undefined
  const port = Number(text)
  if (!Number.isInteger(port) || port < 1 || port > 65_535) fail(`"${text}" is not a port`)
  return port
}

async function choosePort(): Promise<number> {
  const requested = requestedPort()
  if (requested !== undefined) {
    if (!(await isFree(requested))) fail(`port ${requested} is taken`)
    return requested
  }
  for (let port = PORT_DEFAULT; port < PORT_DEFAULT + PORTS_TRIED_MAX; port++) {
    if (await isFree(port)) return port
  }
  return fail(`no free port from ${PORT_DEFAULT} to ${PORT_DEFAULT + PORTS_TRIED_MAX - 1}`)
}

// Disable everything that would contact the Internet: telemetry, update checks and the geolocation lookup.
const QUIET = {
  WRANGLER_SEND_METRICS: 'false',
  WRANGLER_HIDE_BANNER: 'true',
  CLOUDFLARE_CF_FETCH_ENABLED: 'false',
  WRANGLER_LOG_PATH: '.wrangler/logs',
  NO_COLOR: '1',
}

function startWrangler(port: number): ChildProcess {
  const wrangler = join(root, 'node_modules', 'wrangler', 'bin', 'wrangler.js')
  const flags = ['--local', '--ip', 'localhost', '--port', String(port), '--inspector-port', '0']
  // wrangler.toml holds the safe production defaults, so the more permissive local values are set here.
  flags.push('--var', 'FEATURES:*', '--var', 'NETWORKS:*')
  return spawn(
    process.execPath,
    [wrangler, 'dev', ...flags, '--persist-to', STATE_FOLDER, '--show-interactive-dev-session=false'],
    {
      cwd: root,
      // Close stdin so that wrangler cannot prompt, and start a new process group so that we can stop all of its children.
      stdio: ['ignore', 'pipe', 'pipe'],
      detached: process.platform !== 'win32',
      env: { ...process.env, ...QUIET },
    },
  )
}

/** Buffers the Worker's output during startup, to explain a failed start, and prints it directly afterwards. */
class Output {
  #buffered = ''
  #live = false

  take(chunk: Buffer): void {
    if (this.#live) process.stdout.write(chunk)
    else this.#buffered += chunk.toString()
  }

  goLive(): void {
    this.#live = true
    this.#buffered = ''
  }

  buffered(): string {
    return this.#buffered
  }
}

/** Returns whether the edge is healthy, still starting, or misconfigured. In the last case, the result includes the edge's explanation. */
async function stateOf(
  address: string,
): Promise<'healthy' | 'starting' | { readonly misconfigured: string }> {
  try {
    const response = await fetch(`${address}/health`, { signal: AbortSignal.timeout(2_000) })
    if (response.status === 200) return 'healthy'
    const { error } = (await response.json()) as { error?: { code: string; message: string } }
    return error?.code === 'misconfigured' ? { misconfigured: error.message } : 'starting'
  } catch {
    return 'starting'
  }
}

/** Signals the process group of wrangler, esbuild and workerd. It is not an error if they have already exited. */
function signalGroup(child: ChildProcess, signal: NodeJS.Signals): void {
  if (child.pid === undefined) return
  try {
    if (process.platform === 'win32') child.kill(signal)
    else process.kill(-child.pid, signal)
  } catch {
    // The process group has already exited.
  }
}

const sleep = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms))

const port = await choosePort()
const address = `http://localhost:${port}`
const output = new Output()
ensureDevVars(root)
const child = startWrangler(port)
child.stdout?.on('data', (chunk: Buffer) => output.take(chunk))
child.stderr?.on('data', (chunk: Buffer) => output.take(chunk))

let stopping = false
let failed = false
const exited = new Promise<number>((resolve) => {
  child.once('error', () => resolve(1))
  child.once('exit', (code, signal) => resolve(code ?? (signal === null ? 1 : 128)))
})

function stop(): void {
  if (stopping) return
  stopping = true
  signalGroup(child, 'SIGTERM')
  setTimeout(() => signalGroup(child, 'SIGKILL'), STOP_MS_MAX).unref()
}
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, stop)

// npm sends SIGTERM to the shell that runs us, and the shell exits without forwarding it. So we also stop when our parent process
// disappears.
const parent = process.ppid
setInterval(() => {
  if (process.ppid !== parent) stop()
}, PARENT_CHECK_MS).unref()

async function announceWhenHealthy(): Promise<void> {
  const deadlineMs = performance.now() + START_MS_MAX
  while (!stopping && child.exitCode === null && child.signalCode === null) {
    const state = await stateOf(address)
    if (typeof state === 'object') {
      process.stderr.write(`Waypost cannot start: ${state.misconfigured} (in wrangler.toml or .dev.vars)\n`)
      failed = true
      return stop()
    }
    if (state === 'healthy') {
      output.goLive()
      process.stdout.write(
        `Waypost is running at ${address}\n\n` +
          `  dashboard   ${address}/\n` +
          `  health      ${address}/health\n` +
          `  clients     connect('${address}')\n` +
          `  state       ${STATE_FOLDER} (delete it to begin anew)\n` +
          '  admin       The dashboard asks for the ADMIN_TOKEN in .dev.vars.\n\n' +
          'Stop with Ctrl-C.\n',
      )
      return
    }
    if (performance.now() > deadlineMs) {
      process.stderr.write(
        `${output.buffered()}\nWaypost did not answer ${address}/health within ${START_MS_MAX / 1000} s\n`,
      )
      failed = true
      stop()
      return
    }
    await sleep(200)
  }
}

process.stdout.write('Starting Waypost …\n')
await Promise.race([announceWhenHealthy(), exited])
const code = await exited
// wrangler has ended. Kill the processes that it left behind.
signalGroup(child, 'SIGKILL')
if (!stopping) {
  process.stderr.write(`${output.buffered()}\nThe local edge ended unexpectedly (exit code ${code})\n`)
  failed = true
}
process.exit(failed ? 1 : 0)
