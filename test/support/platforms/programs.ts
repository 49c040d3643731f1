// Finds the browsers and runtimes that tests can drive, and runs them so that none of their
// processes outlives the test.

import { type ChildProcess, spawn } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { findBrowser } from '../../../scripts/find-browser.mjs'

export const BROWSERS = ['Chromium', 'Firefox', 'WebKit'] as const
export const RUNTIMES = ['Node', 'Bun', 'Deno'] as const
export type BrowserName = (typeof BROWSERS)[number]
export type RuntimeName = (typeof RUNTIMES)[number]
export type PlatformName = BrowserName | RuntimeName

/** The npm project that pins Bun and Deno. */
export const RUNTIMES_FOLDER = join(import.meta.dirname, 'runtimes')

/** Where `npm run install:platforms` unpacks Debian's Caddy, coturn and miniupnpd. */
export const SERVERS_FOLDER = join(RUNTIMES_FOLDER, 'node_modules', '.debian')

/** The programs that the NAT emulator runs, and the Debian packages that contain them. */
export const EMULATOR_PACKAGES = {
  ip: 'iproute2',
  sysctl: 'procps',
  nft: 'nftables',
  conntrack: 'conntrack',
  iptables: 'iptables',
  turnserver: 'coturn',
  openssl: 'openssl',
  cc: 'gcc libc6-dev',
}

const START_TIMEOUT_MS = 90_000
const OUTPUT_LENGTH_MAX = 4_000

/** Returns the path of the first of these commands that is installed, or undefined if none is. */
export function findProgram(...commands: string[]): string | undefined {
  const folders = [
    join(RUNTIMES_FOLDER, 'node_modules', '.bin'),
    join(SERVERS_FOLDER, 'usr', 'bin'),
    join(SERVERS_FOLDER, 'usr', 'sbin'),
    ...(process.env.PATH ?? '').split(delimiter),
  ]

  return commands
    .flatMap((command) => folders.map((folder) => join(folder, command)))
    .find(existsSync)
}

/**
 * Returns the executable of a platform, or undefined if it is not installed. A variable such as
 * WAYPOST_FIREFOX takes precedence.
 */
async function findPlatform(name: PlatformName): Promise<string | undefined> {
  if (name === 'Chromium') {
    return findBrowser()
  }

  const named = process.env[`WAYPOST_${name.toUpperCase()}`]
  if (named) {
    return named
  }

  if (name === 'Node') {
    return process.execPath
  }

  if (name === 'Firefox') {
    return findProgram('firefox-esr', 'firefox')
  }

  if (name === 'WebKit') {
    return findProgram('Xvfb') && findProgram('WebKitWebDriver')
  }

  return findProgram(name.toLowerCase())
}

export async function missingPlatforms(): Promise<PlatformName[]> {
  const all = [...BROWSERS, ...RUNTIMES]
  const paths = await Promise.all(all.map(findPlatform))
  return all.filter((_, index) => paths[index] === undefined)
}

export async function requireProgram(name: PlatformName): Promise<string> {
  const path = await findPlatform(name)
  if (path === undefined) {
    throw new Error(`${name} is not installed. \`npm run install:platforms\` installs it.`)
  }

  return path
}

/** Creates a temporary folder, which is deleted when the stack is disposed. */
export function temporaryFolder(stack: AsyncDisposableStack): string {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-platform-'))
  stack.defer(() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }))
  return folder
}

/**
 * Returns environment variables that keep a program's settings, caches and identities in this
 * folder.
 */
export function homeIn(folder: string): NodeJS.ProcessEnv {
  const xdg = ['CACHE', 'CONFIG', 'DATA'].map((kind) => [
    `XDG_${kind}_HOME`,
    join(folder, kind.toLowerCase()),
  ])

  return { HOME: folder, ...Object.fromEntries(xdg) }
}

/**
 * A program in a process group of its own, so that a signal also reaches the processes that it
 * starts.
 */
export class Program implements AsyncDisposable {
  readonly child: ChildProcess
  /** Resolves to a description of how the program ended, which includes the end of its output. */
  readonly ended: Promise<string>
  #output = ''
  readonly #kill = () => this.#signal('SIGKILL')

  constructor(command: string, args: readonly string[], env: NodeJS.ProcessEnv = {}, cwd?: string) {
    this.child = spawn(command, args, { cwd, env: { ...process.env, ...env }, detached: true })

    for (const stream of [this.child.stdout, this.child.stderr]) {
      stream?.on('data', (chunk) => {
        this.#output = (this.#output + chunk).slice(-OUTPUT_LENGTH_MAX)
      })
    }

    this.ended = new Promise((resolve) => {
      this.child.once('error', (error) => resolve(`${command} did not start: ${error.message}`))
      this.child.once('exit', (code, signal) =>
        resolve(`${command} ended (${signal ?? code}):\n${this.#output}`),
      )
    })

    process.once('exit', this.#kill)
  }

  /**
   * Polls until `probe` returns something, and rejects if the program ends first. A probe that
   * throws is tried again.
   */
  async waitFor<Value>(
    probe: (output: string) => Value | undefined | Promise<Value | undefined>,
  ): Promise<Value> {
    const tryProbe = async () => probe(this.#output)
    const endMs = Date.now() + START_TIMEOUT_MS

    while (Date.now() < endMs) {
      const value = await tryProbe().catch(() => undefined)
      if (value !== undefined) {
        return value
      }

      const ending = await Promise.race([this.ended, sleep(50)])
      if (ending !== undefined) {
        throw new Error(ending)
      }
    }

    throw new Error(`${this.child.spawnfile} did not become ready:\n${this.#output}`)
  }

  /**
   * Stops all of the program's processes without warning, as a phone does to an app in the
   * background. Returns a function that resumes them.
   */
  suspend(): () => void {
    this.#signal('SIGSTOP')
    return () => this.#signal('SIGCONT')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    process.off('exit', this.#kill)
    this.#kill()
    await this.ended
  }

  #signal(signal: NodeJS.Signals): void {
    try {
      if (this.child.pid !== undefined) {
        process.kill(-this.child.pid, signal)
      }
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ESRCH') {
        throw error
      }
    }
  }
}
