// Runs real browsers behind emulated NATs, with an edge that they can all reach. The environment variable NAT_LAB points to the emulator's
// folder. The emulator needs root and a kernel with network namespaces.

import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { type BrowserContext, chromium, type Page } from 'playwright-core'
import { root } from '../../scripts/paths.ts'
import { pageSdk } from '../support/browser.ts'

const LAB = process.env.NAT_LAB ?? ''
/** Labs with different names can run at the same time. */
const NAME = process.env.NATLAB ?? 'waypostnat'
const SERVER = '198.51.100.10'
const EDGE = `http://${SERVER}:8787`
const PAGES = `http://${SERVER}:8788`
/** It takes two STUN servers to tell the types of NAT apart. */
const STUN = ['stun:198.51.100.20:3478', 'stun:198.51.100.21:3478']
const EDGE_START_MS_MAX = 90_000
// These settings are for local runs only. No deployment uses them.
const VARS = {
  PASS_SECRET: 'a-secret-of-no-deployment-used-in-tests-only',
  PROOF_OF_WORK_BITS: '4',
  ICE_SERVERS: JSON.stringify([{ urls: STUN }]),
}

const PAGE_SERVER = `
const [dir, port] = process.argv.slice(1)
const { createServer } = require('node:http'), { readFileSync } = require('node:fs')
const page = '<!doctype html><script type="module">import * as sdk from "./sdk.js"; globalThis.sdk = sdk; globalThis.ready = true</script>'
createServer((request, response) => {
  const isScript = request.url.endsWith('.js')
  response.setHeader('Content-Type', isScript ? 'text/javascript' : 'text/html')
  response.end(isScript ? readFileSync(dir + '/sdk.js') : page)
}).listen(Number(port), '${SERVER}')
`

export const edge = EDGE

/** Describes the missing prerequisite, or returns undefined if the lab can run. */
export function missing(): string | undefined {
  if (!existsSync(join(LAB, 'natlab'))) return 'NAT_LAB does not point to the folder of a NAT emulator'
  if (!existsSync(join(LAB, 'node_modules'))) return 'the NAT emulator is not installed; see its README'
  if (process.getuid?.() !== 0) return 'the NAT emulator needs root'
  return undefined
}

/** Returns the command prefix that runs a program in the network namespace of a client, a NAT (`NAME-gw`) or the server (`srv`). */
export const within = (name: string) => ['ip', 'netns', 'exec', `${NAME}-${name}`]

export async function natlab(...args: string[]): Promise<string> {
  const env = { ...process.env, NATLAB: NAME }
  const { stdout } = await promisify(execFile)(join(LAB, 'natlab'), args, { env })
  return stdout.trim()
}

export class Lab {
  readonly #folder = mkdtempSync(join(tmpdir(), 'waypost-nat-'))
  readonly #children: ChildProcess[] = []
  readonly #contexts = new Set<BrowserContext>()

  /** Each entry of `nats` has the form name=type, and creates a NAT with a client behind it. `vars` are additional edge settings. */
  static async up(nats: readonly string[], vars: Readonly<Record<string, string>>): Promise<Lab> {
    const lab = new Lab()
    await natlab('up', ...nats)
    try {
      await lab.#serve({ ...VARS, ...vars })
    } catch (error) {
      await lab.down()
      throw error
    }
    return lab
  }

  async down(): Promise<void> {
    await Promise.allSettled([...this.#contexts].map((context) => context.close()))
    for (const child of this.#children) if (child.pid !== undefined) end(child.pid)
    await natlab('down')
    rmSync(this.#folder, { recursive: true, force: true })
  }

  /** Kills the edge with SIGKILL, so that no connection is closed cleanly. */
  killEdge(): void {
    const pid = this.#children.at(-1)?.pid
    if (pid !== undefined) end(pid)
  }

  /** Opens a page in a separate browser inside the client's network, with the SDK in the global `sdk`. */
  async page(client: string): Promise<Page> {
    const profile = mkdtempSync(join(this.#folder, 'profile-'))
    const context = await chromium.launchPersistentContext(profile, {
      executablePath: join(LAB, 'chromium-in'),
      env: { ...process.env, NATLAB_NS: `${NAME}-${client}`, TMPDIR: this.#folder } as Record<string, string>,
      args: [
        '--headless=new',
        '--no-sandbox',
        '--disable-gpu',
        '--disable-quic',
        '--no-first-run',
        '--disable-background-networking',
        '--disable-component-update',
        '--disable-sync',
        '--use-fake-device-for-media-stream',
        '--autoplay-policy=no-user-gesture-required',
        `--unsafely-treat-insecure-origin-as-secure=${PAGES},${EDGE}`,
      ],
    })
    this.#contexts.add(context)
    context.once('close', () => this.#contexts.delete(context))
    const page = context.pages()[0] ?? (await context.newPage())
    await page.goto(PAGES)
    await page.waitForFunction('globalThis.ready === true')
    return page
  }

  async #serve(settings: Readonly<Record<string, string>>): Promise<void> {
    writeFileSync(join(this.#folder, 'sdk.js'), await pageSdk())
    this.#inServer(process.execPath, '-e', PAGE_SERVER, this.#folder, '8788')
    const vars = Object.entries({ FEATURES: '*', NETWORKS: '*', ...settings }).flatMap(([name, value]) => [
      '--var',
      `${name}:${value}`,
    ])
    const wrangler = join(root, 'node_modules', 'wrangler', 'bin', 'wrangler.js')
    const flags = ['--local', '--ip', SERVER, '--port', '8787', '--inspector-port', '0']
    const state = ['--persist-to', join(this.#folder, 'edge'), '--show-interactive-dev-session=false']
    this.#inServer(process.execPath, wrangler, 'dev', ...flags, ...state, ...vars)
    const untilMs = Date.now() + EDGE_START_MS_MAX
    const probe = `fetch('${EDGE}/health').then((r) => process.exit(r.ok ? 0 : 1), () => process.exit(1))`
    while (!(await this.#succeeds(process.execPath, '-e', probe))) {
      if (Date.now() > untilMs) throw new Error('the edge did not start in the lab')
      await sleep(500)
    }
  }

  async #succeeds(...command: string[]): Promise<boolean> {
    return natlab('exec', 'srv', ...command).then(
      () => true,
      () => false,
    )
  }

  #inServer(...command: string[]): void {
    const child = spawn(join(LAB, 'natlab'), ['exec', 'srv', ...command], {
      cwd: root,
      env: { ...process.env, NATLAB: NAME, CI: '1', WRANGLER_SEND_METRICS: 'false' },
      stdio: 'ignore',
      detached: true,
    })
    this.#children.push(child)
  }
}

/** Ends the whole process group. */
function end(pid: number): void {
  try {
    process.kill(-pid, 'SIGKILL')
  } catch {
    // The process has already ended.
  }
}
