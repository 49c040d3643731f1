// Runs real browsers behind emulated NATs, with an edge that they can all reach. The emulator is in
// the folder `emulator`, and README.md lists what it needs.

import { type ChildProcess, execFile, spawn, spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { type BrowserContext, chromium, type Page } from 'playwright-core'
import { dashboardFiles, writeDashboardAssets } from '../../scripts/build-dashboard.ts'
import { findBrowser } from '../../scripts/find-browser.mjs'
import { root } from '../../scripts/paths.ts'
import { sourceConfig } from '../../scripts/source-edge.ts'
import { pageSdk } from '../support/pages/browser.ts'
import { EMULATOR_PACKAGES, findProgram, SERVERS_FOLDER } from '../support/platforms/programs.ts'

const EMULATOR = join(import.meta.dirname, 'emulator')
const NATLAB = join(EMULATOR, 'natlab')
export const SERVER = '198.51.100.10'
export const STUN_SERVERS = ['198.51.100.20', '198.51.100.21']
const EDGE = `http://${SERVER}:8787`
// A name below localhost makes a secure context, also in Chromium's headless shell, which ignores
// the flag for that.
const PAGES_HOST = 'pages.localhost'
const PAGES = `http://${PAGES_HOST}:8788`
const EDGE_START_MS_MAX = 90_000
// These settings are for local runs only. No deployment uses them.
const VARS = {
  PASS_SECRET: 'a-secret-of-no-deployment-used-in-tests-only',
  PROOF_OF_WORK_BITS: '4',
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
export const DASHBOARD = `http://${PAGES_HOST}:8787`

/** Tries the kernel features that the emulator uses. */
const KERNEL_CHECK = `
  mount --bind /etc/hosts /etc/hosts
  mount -t tmpfs tmpfs /run
  ip netns add check
  ip netns exec check sh -c 'echo 1 > /proc/sys/net/ipv4/ip_forward'
  ip link add veth0 type veth peer name veth1
  ip link add br0 type bridge
  for rules in *.nft; do unshare --net nft -I . -f "$rules"; done
  conntrack -F`

/** Runs a script in namespaces that disappear when it ends. Returns its error, if it fails. */
export function tryInNamespace(script: string): string | undefined {
  const args = ['--net', '--mount', 'sh', '-ec', script]
  const { status, stderr, error } = spawnSync('unshare', args, { cwd: join(EMULATOR, 'rules') })

  return status === 0 ? undefined : String(error ?? stderr).trim()
}

const isInstalled = (program: string) => findProgram(program) !== undefined

/** Describes what this machine lacks, or resolves to undefined if the lab can run. */
export async function missing(): Promise<string | undefined> {
  if (process.platform !== 'linux') {
    return 'the NAT emulator needs Linux'
  }

  if (process.getuid?.() !== 0) {
    return 'the NAT emulator needs root, because it creates network namespaces'
  }

  const absent = Object.entries(EMULATOR_PACKAGES).filter(([program]) => !isInstalled(program))
  if (absent.length > 0) {
    return (
      `the NAT emulator needs ${absent.map(([program]) => program).join(', ')}. ` +
      `On Debian and Ubuntu, run: apt-get install ${absent.map(([, name]) => name).join(' ')}`
    )
  }

  const refusal = tryInNamespace(KERNEL_CHECK)
  if (refusal !== undefined) {
    return `the NAT emulator needs network namespaces, veth, bridges and nftables NAT, which a container has only if it is privileged: ${refusal}`
  }

  if ((await findBrowser()) === undefined) {
    return 'the NAT runs need Chromium, which `npm test` installs'
  }

  return undefined
}

/**
 * Returns the command prefix that runs a program in the network namespace of a client, a NAT
 * (`NAME-gw`) or the server (`srv`).
 */
export const within = (name: string) => [NATLAB, 'exec', name]

/** Runs a command of the emulator, and resolves to its output. */
export async function natlab(...args: string[]): Promise<string> {
  // `npm run install:platforms` unpacks coturn without installing it.
  const env = { ...process.env, PATH: `${process.env.PATH}:${join(SERVERS_FOLDER, 'usr', 'bin')}` }
  const { stdout } = await promisify(execFile)(NATLAB, args, { env })
  return stdout.trim()
}

/** Returns the options with which Playwright starts Chromium in a client's network. */
export async function launcherIn(client: string) {
  return {
    executablePath: join(EMULATOR, 'chromium-in'),
    env: { ...process.env, NATLAB_CLIENT: client, NATLAB_CHROMIUM: await findBrowser() },
  }
}

export class Lab {
  readonly #folder = mkdtempSync(join(tmpdir(), 'waypost-nat-'))
  readonly #children: ChildProcess[] = []
  readonly #contexts = new Set<BrowserContext>()

  /**
   * Each entry of `nats` has the form name=type, and creates a NAT with a client behind it. `vars`
   * are additional edge settings.
   */
  static async up(nats: readonly string[], vars: Readonly<Record<string, string>>): Promise<Lab> {
    await natlab('up', ...nats)

    const lab = new Lab()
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

    for (const child of this.#children) {
      if (child.pid !== undefined) {
        end(child.pid)
      }
    }

    await natlab('down')
    rmSync(this.#folder, { recursive: true, force: true })
  }

  /** Kills the edge with SIGKILL, so that no connection is closed cleanly. */
  killEdge(): void {
    const pid = this.#children.at(-1)?.pid
    if (pid !== undefined) {
      end(pid)
    }
  }

  /**
   * Opens a page in a separate browser inside the client's network, with the SDK in the global
   * `sdk`.
   */
  async page(client: string): Promise<Page> {
    const profile = mkdtempSync(join(this.#folder, 'profile-'))
    const { executablePath, env } = await launcherIn(client)
    const context = await chromium.launchPersistentContext(profile, {
      executablePath,
      env: { ...env, TMPDIR: this.#folder },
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
        '--use-fake-ui-for-media-stream',
        '--autoplay-policy=no-user-gesture-required',
        `--host-resolver-rules=MAP ${PAGES_HOST} ${SERVER}`,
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

    const config = await this.#writeEdgeConfig(settings)
    const wrangler = join(root, 'node_modules', 'wrangler', 'bin', 'wrangler.js')
    const flags = ['--local', '--ip', SERVER, '--port', '8787', '--inspector-port', '0']
    const state = [
      '--persist-to',
      join(this.#folder, 'edge'),
      '--show-interactive-dev-session=false',
    ]

    this.#inServer(process.execPath, wrangler, 'dev', '--config', config, ...flags, ...state)
    const untilMs = Date.now() + EDGE_START_MS_MAX
    const probe = `fetch('${EDGE}/health').then((r) => process.exit(r.ok ? 0 : 1), () => process.exit(1))`
    while (!(await this.#succeeds(process.execPath, '-e', probe))) {
      if (Date.now() > untilMs) {
        throw new Error('the edge did not start in the lab')
      }

      await sleep(500)
    }
  }

  /** Returns its path. Unlike wrangler.toml, it builds nothing in dist/, which other runs use. */
  async #writeEdgeConfig(settings: Readonly<Record<string, string>>): Promise<string> {
    const directory = join(this.#folder, 'assets')
    writeDashboardAssets(directory, await dashboardFiles())

    const source = sourceConfig()
    const classes = source.durable_objects.bindings.map(({ class_name }) => class_name)
    const config = {
      ...source,
      main: join(import.meta.dirname, 'worker.edge.ts'),
      assets: { directory, binding: 'ASSETS' },
      migrations: [{ tag: 'lab', new_sqlite_classes: classes }],
      vars: { ...source.vars, FEATURES: '*', NETWORKS: '*', ...settings },
    }

    const path = join(this.#folder, 'wrangler.json')
    writeFileSync(path, JSON.stringify(config))
    return path
  }

  async #succeeds(...command: string[]): Promise<boolean> {
    return natlab('exec', 'srv', ...command).then(
      () => true,
      () => false,
    )
  }

  #inServer(...command: string[]): void {
    const child = spawn(NATLAB, ['exec', 'srv', ...command], {
      cwd: root,
      env: {
        ...process.env,
        CI: '1',
        WRANGLER_SEND_METRICS: 'false',
        WRANGLER_REGISTRY_PATH: join(this.#folder, 'registry'),
      },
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
