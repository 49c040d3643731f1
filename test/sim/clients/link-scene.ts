// A few whole clients with direct connections, which a test leads step by step in virtual time.

import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import type { ConnectOptions } from '../../support/clients/connect.ts'
import { World } from '../simulator.ts'
import { Faults } from './faults.ts'
import { compileProduct } from './platform/bundle.ts'
import { Page } from './platform/network.ts'
import { PLATFORM } from './platform/platform.ts'
import type { Stage } from './platform/realm.ts'
import { directPathDisturbed, resetPeerConnections } from './platform/webrtc.ts'
import { Edge } from './platform/workerd.ts'
import type { Product } from './schedule.ts'
import { CORE_ENTRIES } from './schedules.ts'

const LATENCY_MS = 10

interface Tab {
  readonly page: Page
  readonly waypost: ReadyWaypost
}

interface Member extends Tab {
  readonly room: ReadyRoom
}

export class LinkScene<Exports = unknown> implements Stage {
  readonly world = new World(1)
  readonly log = undefined
  readonly modules: Stage['modules']
  readonly product: Product & Exports
  readonly faults: Faults
  readonly problems: string[] = []
  readonly #edge: Edge
  readonly #pages: Page[] = []

  private constructor(product: Product & Exports) {
    resetPeerConnections()
    this.product = product
    this.modules = product.modules
    this.#edge = new Edge(this, product)
    this.faults = new Faults(this, this.#edge, this.#pages)
  }

  /** Resolves to a function that starts a scene. The product also exports what `entries` do. */
  static async compile<Exports>(...entries: string[]): Promise<() => LinkScene<Exports>> {
    const instantiate = await compileProduct([...CORE_ENTRIES, ...entries])
    return () => new LinkScene(instantiate(PLATFORM) as Product & Exports)
  }

  violation(_rule: string, what: string): void {
    this.problems.push(what)
  }

  count(): void {}

  async connect(options?: ConnectOptions): Promise<Tab> {
    const page = new Page(`c${this.#pages.length}`, this, this.#edge)
    page.latencyMs = () => LATENCY_MS
    this.#pages.push(page)

    const waypost = await this.run({ page }, () =>
      this.product.connect('https://edge.test', options),
    )
    return { page, waypost }
  }

  async join(tab: Tab, name = 'hall'): Promise<Member> {
    return { ...tab, room: await this.run(tab, () => tab.waypost.room(name).ready) }
  }

  /** Two members of one room, which have had time to connect directly. */
  async pair(): Promise<[Member, Member]> {
    const ada = await this.join(await this.connect())
    const bob = await this.join(await this.connect())
    await this.wait(5_000)

    return [ada, bob]
  }

  crash({ page }: Tab): void {
    page.kill()
    page.breakConnections({ page: false, edge: true })
    directPathDisturbed(page)
  }

  linksOf(tab: Tab) {
    return this.run(tab, () => tab.waypost.status().links)
  }

  /** Runs code in a page, and lets time pass until its result has settled. */
  async run<Result>({ page }: Pick<Tab, 'page'>, code: () => Result): Promise<Awaited<Result>> {
    const outcomes: PromiseSettledResult<Awaited<Result>>[] = []
    page.after(0, async () => outcomes.push(...(await Promise.allSettled([code()]))))
    await this.until(() => outcomes.length > 0)

    const [outcome] = outcomes
    if (outcome?.status !== 'fulfilled') {
      throw outcome?.reason ?? new Error(`${code} did not settle`)
    }

    return outcome.value
  }

  /** Lets time pass until the condition holds, but for no longer than `withinMs`. */
  async until(isDone: () => boolean, withinMs = 60_000): Promise<void> {
    const deadlineMs = this.world.nowMs + withinMs
    while (!isDone() && this.world.nowMs < deadlineMs) {
      await this.wait(5)
    }
  }

  async wait(ms: number): Promise<void> {
    await this.world.runsWithPromises(ms, () => new Promise((next) => process.nextTick(next)))
  }
}
