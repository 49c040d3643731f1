// A team of logged-in users on a closed edge, in virtual time. The client, the whole Worker and the
// Durable Objects are the real ones. The browser, the network, workerd and the cryptographic
// primitives are imitations, but keys and signatures have their real sizes.
//
// Call the product only inside `tab.run()` or `tab.start()`, or from its own listeners, because its
// timers and sockets belong to whichever page is running. Properties can be read anywhere. Time
// passes only while the test awaits a method of this file, and it must await one at a time.
//
// Set SIM_TRACE=1 to print every request and socket.

import type * as Tokens from '../../../client/core/login/create-token.ts'
import type { ReadyWaypost, WaypostError } from '../../../client/index.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import type { ConnectOptions } from '../../support/clients/connect.ts'
import { BACKEND_SECRET, TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { findFeatureFiles } from '../../support/feature-files.ts'
import { flushPromises, World } from '../simulator.ts'
import type * as TeamClient from './entries/team-client.ts'
import { BrowserPage, browserGlobals, Profile } from './platform/browser.ts'
import { compileProduct } from './platform/bundle.ts'
import { toyCrypto } from './platform/platform.ts'
import type { ModuleVariables, Stage } from './platform/realm.ts'
import { Edge, type EdgeCode } from './platform/workerd.ts'

export const SECOND = 1_000
export const MINUTE = 60 * SECOND
export const HOUR = 60 * MINUTE
export const DAY = 24 * HOUR

const WAIT_MS = 5 * MINUTE
const IDENTITY_SECRET = 'the secret from which the simulated server derives identities'

const ENTRIES = ['test/sim/clients/entries/team.edge.ts', ...findFeatureFiles('team-client.ts')]

declare global {
  /** The exports of each feature's team-client.ts. */
  interface TeamFeatures {}
}

/** The functions of the simulated product. Those that a test imports itself run in real time. */
export type Sdk = typeof TeamClient & TeamFeatures

export interface TeamOptions {
  readonly seed?: number
  /** Settings of the edge. */
  readonly vars?: Readonly<Record<string, unknown>>
  /** Further files whose exports join `team.sdk`, for code that other tests need not load. */
  readonly entries?: readonly string[]
}

/**
 * Starts a closed edge that has no users yet.
 *
 * @example
 * const team = await startTeam()
 * const ada = await team.device('ada').open()
 * const notes = await ada.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready)
 * await team.until(() => notes.state === 'online')
 */
export async function startTeam(options: TeamOptions = {}): Promise<Team> {
  const instantiate = await compileProduct([...ENTRIES, ...(options.entries ?? [])], SIZES)
  const product = instantiate({ ...browserGlobals(), toyCrypto: toyCrypto(SIZES) })

  return new Team(product as Sdk & EdgeCode, options)
}

export class Team implements Stage {
  readonly world: World
  readonly sdk: Sdk
  readonly modules: ModuleVariables
  readonly edge: Edge
  readonly counts: Record<string, number> = {}
  log: Stage['log']
  readonly #devices = new Map<string, Device>()
  #failure: Error | undefined

  constructor(product: Sdk & EdgeCode, { seed = 1, vars }: TeamOptions) {
    this.world = new World(seed)
    this.sdk = product
    this.modules = product.modules
    this.edge = new Edge(this, product)
    Object.assign(this.edge.env, { TOKEN_SECRET, BACKEND_SECRET }, vars)

    if (process.env.SIM_TRACE) {
      this.log = (who, what) => process.stdout.write(`${this.world.passedMs} ${who} ${what}\n`)
    }
  }

  /** Returns one of a user's devices. It has no data until it opens its first tab. */
  device(userId: string, name = 'laptop'): Device {
    const fullName = `${userId}'s ${name}`
    const address = `2001:db8:${this.#devices.size + 1}::1`
    const device = this.#devices.get(fullName) ?? new Device(this, userId, fullName, address)
    this.#devices.set(fullName, device)

    return device
  }

  /** Issues a token as the application's server would. Call it in a page. */
  token(access: Tokens.Access): Promise<string> {
    return this.sdk.createToken(TOKEN_SECRET, access)
  }

  /** Derives a user's identity secret as the application's server would. Call it in a page. */
  secret(userId: string, version = 1): Promise<string> {
    return this.sdk.createIdentitySecret(IDENTITY_SECRET, { network: 'default', userId, version })
  }

  /** Lets time pass. That costs almost nothing while all tabs are closed or asleep. */
  async advance(ms: number): Promise<void> {
    await this.#play(() => false, ms)
  }

  /** Lets time pass until the condition holds, and rejects if that takes too long. */
  async until(condition: () => unknown, withinMs = WAIT_MS, what = `${condition}`): Promise<void> {
    await this.#play(condition, withinMs)
    if (!condition()) {
      throw new Error(`still waiting after ${withinMs} simulated ms: ${what}`)
    }
  }

  violation(rule: string, what: string): void {
    this.#failure ??= new Error(`${rule}: ${what}`)
  }

  count(what: string, amount = 1): void {
    this.counts[what] = (this.counts[what] ?? 0) + amount
  }

  async #play(isDone: () => unknown, ms: number): Promise<void> {
    const untilMs = this.world.nowMs + ms
    do {
      await flushPromises()
      if (this.#failure !== undefined) {
        throw this.#failure
      }
    } while (!isDone() && this.world.step(untilMs))
  }
}

export interface TabOptions extends Omit<ConnectOptions, 'identity' | 'token'> {
  /** Pass undefined for an ephemeral identity. */
  readonly identity?: ConnectOptions['identity'] | undefined
  /** Pass undefined on an open edge. */
  readonly token?: ConnectOptions['token'] | undefined
  /** The version of the user's identity secret. */
  readonly version?: number
  /** Added to the user's tokens. */
  readonly access?: Tokens.Access
}

/** A browser profile in which one user is logged in. */
export class Device extends Profile {
  readonly team: Team
  readonly userId: string
  readonly name: string
  readonly pages = new Set<BrowserPage>()
  /** Unless this is set, each page that the device loads draws a latency of its own. */
  latencyMs: number | undefined
  readonly #address: string
  #pageLoads = 0

  constructor(team: Team, userId: string, name: string, address: string) {
    super()
    this.team = team
    this.userId = userId
    this.name = name
    this.#address = address
  }

  /**
   * Opens a tab, and resolves once its client is ready. Pass `relayOnly: false` for direct links.
   */
  async open(options: TabOptions = {}): Promise<Tab> {
    const { team, userId } = this
    const { sdk } = team
    const { access, version, ...overrides } = options

    const page = new BrowserPage(`${this.name} #${++this.#pageLoads}`, team.edge, this)
    page.address = this.#address
    page.baseLatencyMs = this.latencyMs ?? page.baseLatencyMs
    page.refusedUntilMs = this.isOnline ? 0 : Number.POSITIVE_INFINITY
    this.pages.add(page)

    const token = () => this.#askServer(() => team.token({ userId, ...access }))
    const secret = () => this.#askServer(() => team.secret(userId, version))
    const defaults = { token, identity: { name: userId, secret }, relayOnly: true }
    const connectOptions = { ...defaults, ...overrides } as ConnectOptions

    return runInPage(team, page, async () => {
      const waypost = await sdk.connect('https://edge.test', connectOptions)
      return new Tab(this, page, waypost, options)
    })
  }

  /** Cuts the device off from the edge and the application's server, but not from direct links. */
  goOffline(): void {
    this.isOnline = false
    for (const page of this.pages) {
      page.refusedUntilMs = Number.POSITIVE_INFINITY
      page.breakConnections({ page: true, edge: true })
    }
  }

  goOnline(): void {
    this.isOnline = true
    for (const page of this.pages) {
      page.refusedUntilMs = 0
      page.dispatch('online')
    }
  }

  /** Suspends the open tabs, which keep their memory but lose their sockets. */
  sleep(ms: number, { stopsClock = false } = {}): void {
    for (const page of this.pages) {
      page.sleep(ms, stopsClock)
      page.breakConnections({ page: true, edge: true })
    }
  }

  /** Like `sleep`, but lasts until `resume` is called. */
  suspend(): void {
    for (const page of this.pages) {
      page.suspend()
      page.breakConnections({ page: true, edge: true })
    }
  }

  resume(): void {
    for (const page of this.pages) {
      page.resume()
    }
  }

  /** Ends all tabs without warning. */
  crash(): void {
    for (const page of this.pages) {
      page.kill()
    }

    this.pages.clear()
  }

  /** Deletes the site's data. Tabs that are open keep running. */
  evict(): void {
    this.disk.evict()
  }

  #askServer(answer: () => Promise<string>): Promise<string> {
    return this.isOnline ? answer() : Promise.reject(new TypeError('Failed to fetch'))
  }
}

export class Tab {
  readonly device: Device
  readonly page: BrowserPage
  readonly waypost: ReadyWaypost
  readonly #options: TabOptions
  readonly #closed: Promise<WaypostError | undefined>

  constructor(device: Device, page: BrowserPage, waypost: ReadyWaypost, options: TabOptions) {
    this.device = device
    this.page = page
    this.waypost = waypost
    this.#options = options
    this.#closed = new Promise((resolve) => waypost.on('close', resolve))
  }

  /** Runs code in this tab, and lets time pass until its result has settled. */
  run<Result>(
    code: (waypost: ReadyWaypost) => Result,
    withinMs = WAIT_MS,
  ): Promise<Awaited<Result>> {
    return runInPage(this.device.team, this.page, () => code(this.waypost), withinMs)
  }

  /** Schedules code in this tab without waiting for it. If it rejects, the test fails. */
  start(code: (waypost: ReadyWaypost) => unknown, afterMs = 0): void {
    this.page.after(afterMs, () => {
      Promise.resolve(code(this.waypost)).catch((error) => this.page.uncaught(error))
    })
  }

  /** Lets time pass until the client has closed, and resolves to the code of its error. */
  async closeCode(): Promise<string | undefined> {
    const error = await this.run(() => this.#closed)
    return error?.reason ?? error?.code
  }

  /** Closes the client properly, and then the tab. */
  async close(): Promise<void> {
    await this.run((waypost) => waypost.close())
    this.crash()
  }

  crash(): void {
    this.page.kill()
    this.device.pages.delete(this.page)
  }

  /** Ends this tab without closing its client, as a reload does, and resolves to its successor. */
  async reload(): Promise<Tab> {
    this.page.dispatch('pagehide')
    await this.device.team.advance(0)
    this.crash()

    return this.device.open(this.#options)
  }
}

/** Resolves to the reason or else the code of the call's error, or to 'none' if it succeeds. */
export async function errorCode(call: Promise<unknown>): Promise<string> {
  try {
    await call
    return 'none'
  } catch (error) {
    if ((error as Error).name !== 'WaypostError') {
      throw error
    }

    const { reason, code } = error as WaypostError
    return reason ?? code
  }
}

async function runInPage<Result>(
  team: Team,
  page: BrowserPage,
  code: () => Result,
  withinMs = WAIT_MS,
): Promise<Awaited<Result>> {
  const started = new Promise<void>((resolve) => page.after(0, resolve))
  const result = started.then(code)

  let isSettled = false
  void Promise.allSettled([result]).then(() => {
    isSettled = true
  })

  await team.until(() => isSettled, withinMs, `a call in ${page.name}`)
  return await result
}
