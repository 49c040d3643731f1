// One scenario's edge, in the production-like mode, and the tabs of its users. Both run the built
// package with its default settings.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { build } from 'esbuild'
import type { JSHandle, Page } from 'playwright-core'
import { newSecret } from '../../cli/dev-vars.ts'
import { type EdgeBuild, packagedBuild } from '../../cli/local-edge/edge-build.ts'
import { type MiniflareEdge, startMiniflareEdge } from '../../cli/local-edge/miniflare-edge.ts'
import { createIdentitySecret, createToken } from '../../client/core/login/create-token.ts'
import { dist, root } from '../../scripts/paths.ts'
import { workerBundle } from '../../scripts/source-edge.ts'
import type { NewPage } from '../browser.ts'
import type { Apps } from '../pages/cost.ts'
import { installFastClock } from './fast-clock.ts'

const TOKEN_SECRET = newSecret()
const IDENTITY_SECRET = newSecret()
const ADMIN_TOKEN = newSecret()
/** At the usual rate, looking for objects to hibernate would take most of a run's CPU time. */
const TICK_MS = 1_000
const SHARED_ADDRESS = '203.0.113.7'
/** A fast clock jumps by less than a client would take for a frozen peer or a lost answer. */
const JUMP_MS = 1_000
/** After each jump, what the timers have sent gets this long to arrive. */
const JUMP_PAUSE_MS = 20

export interface Setup {
  /** What is deployed. The default is an open edge. */
  readonly server?: 'tokens' | 'logins' | 'handler' | 'hook' | 'hook-with-expiry' | 'partyserver'
  readonly relayOnly?: boolean
  /** By default, all objects share an isolate that outlives their hibernation. */
  readonly isolatePerWake?: boolean
  /** By default, each user has an IP address of their own. */
  readonly sharesAddress?: boolean
}

/** What all scenarios of a run have in common. */
export interface Stage {
  readonly newPage: NewPage
  readonly pageUrl: string
  readonly visitMs: number
  /** True if the clocks of the edge and the pages skip the time between the users' turns. */
  readonly isFast: boolean
}

export type Tab<App extends keyof Apps> = JSHandle<Awaited<ReturnType<Apps[App]>>>

export class Deployment implements AsyncDisposable {
  readonly edge: MiniflareEdge
  readonly stage: Stage
  readonly setup: Setup
  /** Each user's browser, which keeps its storage between visits. */
  readonly #devices = new Map<string, { readonly page: Page; readonly edgeUrl: string }>()
  #skippedMs = 0

  private constructor(edge: MiniflareEdge, stage: Stage, setup: Setup) {
    this.edge = edge
    this.stage = stage
    this.setup = setup
  }

  static async start(stage: Stage, setup: Setup): Promise<Deployment> {
    const vars = {
      ADMIN_TOKEN,
      PASS_SECRET: newSecret(),
      ICE_SERVERS: '[]',
      ...(setup.server === 'tokens' && { TOKEN_SECRET }),
      ...((setup.server === 'logins' || setup.server === 'handler') && {
        TOKEN_SECRET,
        IDENTITY_SECRET,
      }),
    }
    const { isolatePerWake = false } = setup
    const options = { cloud: { isolatePerWake }, vars, build: await buildServer(setup) }

    return new Deployment(await startMiniflareEdge(options, { tickMs: TICK_MS }), stage, setup)
  }

  /** Loads an app in the user's browser, and resolves when it is ready. */
  async open<App extends keyof Apps>(app: App, user: string, room = 'lobby'): Promise<Tab<App>> {
    const { relayOnly = false } = this.setup
    const { page, edgeUrl } = this.#devices.get(user) ?? (await this.#addDevice(user))

    await page.goto(this.stage.pageUrl)
    const token = await this.#tokenOf(user)
    const secret = await this.#secretOf(user)
    const options = { app: app as keyof Apps, edge: edgeUrl, user, room, relayOnly, token, secret }
    const tab = await page.evaluateHandle(async (given) => costApps[given.app](given), options)
    return tab as Tab<App>
  }

  /** The time in the users' browsers. */
  get nowMs(): number {
    return Date.now() + this.#skippedMs
  }

  async waitUntil(timeMs: number): Promise<void> {
    while (this.stage.isFast && this.nowMs < timeMs) {
      await sleep(JUMP_PAUSE_MS)
      await this.edge.controls.advance(JUMP_MS, { assumePings: false })
      await Promise.all(
        Array.from(this.#devices.values(), ({ page }) =>
          page.evaluate((ms) => skipTime(ms), JUMP_MS),
        ),
      )
      this.#skippedMs += JUMP_MS
    }

    await sleep(Math.max(0, timeMs - this.nowMs))
  }

  /** Everyone navigates away from the app. */
  async leave(): Promise<void> {
    for (const { page } of this.#devices.values()) {
      await page.goto('about:blank')
    }
  }

  /** Returns the rows that the allowances have been charged since the meters were reset. */
  async chargedRows(): Promise<number> {
    return (await this.edge.controls.meters()).chargedRows
  }

  async [Symbol.asyncDispose](): Promise<void> {
    try {
      await Promise.all(Array.from(this.#devices.values(), ({ page }) => page.close()))
    } finally {
      await this.edge.close()
    }
  }

  async #addDevice(user: string) {
    const page = await this.stage.newPage()
    const edgeUrl = this.edge.gateway.newUrl(this.setup.sharesAddress ? SHARED_ADDRESS : undefined)
    this.#devices.set(user, { page, edgeUrl })

    if (this.stage.isFast) {
      await page.addInitScript(installFastClock)
    }

    const handlerUrl = `${edgeUrl}/api/waypost?user=${user}&since=${Date.now()}`
    await page.exposeFunction('callHandler', async (body: string) => {
      const headers = { 'Content-Type': 'application/json' }
      const response = await fetch(handlerUrl, { method: 'POST', headers, body })
      return { status: response.status, text: await response.text() }
    })

    return { page, edgeUrl }
  }

  async #tokenOf(userId: string): Promise<string | undefined> {
    const { server } = this.setup
    const hasTokens = server === 'tokens' || server === 'logins'
    return hasTokens ? createToken(TOKEN_SECRET, { userId }) : server && userId
  }

  async #secretOf(userId: string): Promise<string | undefined> {
    const user = { network: 'default', userId, version: 1 }
    return this.setup.server === 'logins' ? createIdentitySecret(IDENTITY_SECRET, user) : undefined
  }
}

// ---- the servers --------------------------------------------------------------------------------

const PARTYSERVER = `import { routePartykitRequest } from 'partyserver'
export { Chat } from './bench/bare/partyserver.ts'
export default { fetch: (request, env) => routePartykitRequest(request, { Chat: env.Chat }) }`

/** The hook takes each token for a user id. */
const workerWithHook = (expiresAt: string) => `import { edge } from './dist/edge/index.js'
export * from './dist/edge/objects.js'
export default edge({ authorize: ({ token }) => ({ userId: token, expiresAt: ${expiresAt} }) })`

/** The login handler is in the edge's Worker, so it is metered too. It believes the URL. */
const WORKER_WITH_HANDLER = `import { edge } from './dist/edge/index.js'
import { createBackend } from './client/features/server/index.ts'
export * from './dist/edge/objects.js'
const waypost = edge()
export default {
  fetch(request, env, context) {
    const { pathname, searchParams } = new URL(request.url)
    if (!pathname.endsWith('/api/waypost')) return waypost.fetch(request, env, context)

    const loggedInAt = new Date(Number(searchParams.get('since')))
    const access = { userId: searchParams.get('user'), loggedInAt, rooms: ['team'] }
    return createBackend(env).authorize(request, access)
  },
}`

async function buildServer({ server }: Setup): Promise<EdgeBuild> {
  const packaged = packagedBuild()
  if (server === undefined || server === 'tokens' || server === 'logins') {
    return packaged
  }

  const config = JSON.parse(readFileSync(join(dist, 'edge', 'wrangler.json'), 'utf8'))
  if (server === 'partyserver') {
    config.durable_objects = { bindings: [{ name: 'Chat', class_name: 'Chat' }] }
  }

  const contents = {
    partyserver: PARTYSERVER,
    handler: WORKER_WITH_HANDLER,
    hook: workerWithHook('undefined'),
    'hook-with-expiry': workerWithHook('new Date(Date.now() + 600_000)'),
  }[server]
  const stdin = { contents, resolveDir: root }
  const { outputFiles } = await build({ ...workerBundle, stdin, format: 'cjs', write: false })

  return { ...packaged, config, edgeSource: outputFiles.map(({ text }) => text).join('') }
}
