// Injects a schedule's faults, and records which pages they affected and when. The checker accepts
// a failure only if a fault explains it.

import type { Random } from '../random.ts'
import type { Page } from './platform/network.ts'
import type { Stage } from './platform/realm.ts'
import { directPathDisturbed } from './platform/webrtc.ts'
import type { Edge } from './platform/workerd.ts'

/** Time needed to open a new socket and complete a few round trips on it. */
const RECONNECT_MS = 2_000
/**
 * Maximum time that a client needs to detect that a connection or a connection attempt has died
 * silently, according to docs/guarantees.md.
 */
const NOTICE_MS = 14_000
/** The longest wait between two attempts to reconnect. */
const RECONNECT_MAX_MS = 15_000
/** Outages that add up to less than this end within the grace period, including the reconnect. */
const COVERED_MS = 24_000
const RETRY_IN_GRACE_MS = 4_000
const CLOCK_JUMPS_MS = [3_000, 45_000, 600_000, 86_400_000]

export const FAULTS = [
  'cut',
  'cut',
  'cut',
  'half-open cut',
  'stall',
  'stall',
  'one-way stall',
  'black hole',
  'delay',
  'offline',
  'direct cut',
  'sleep',
  'sleep',
  'clock jump',
  'hibernation',
  'edge restart',
  'edge freeze',
] as const
export type Fault = (typeof FAULTS)[number]

/**
 * A period during which a page may have been disconnected from the edge, including the time that it
 * needs to recover.
 */
interface Trouble {
  /** Undefined if the fault affected all pages. */
  readonly page: Page | undefined
  readonly fromMs: number
  readonly untilMs: number
  /** How long the fault itself lasted, and how long it could then go unnoticed. */
  readonly ms: number
  readonly noticeMs: number
}

/** One or more overlapping periods of trouble. */
interface Outage {
  readonly fromMs: number
  untilMs: number
  /** The longest time that the page can have been without the edge. */
  offlineMs: number
}

export class Faults {
  /** When the last fault ends. */
  healedAtMs = 0
  readonly #stage: Stage
  readonly #edge: Edge
  readonly #pages: readonly Page[]
  readonly #random: Random
  readonly #periods: Trouble[] = []
  readonly #hibernationsAtMs: number[] = []
  #restartedAtMs = Number.NEGATIVE_INFINITY

  constructor(stage: Stage, edge: Edge, pages: readonly Page[]) {
    this.#stage = stage
    this.#edge = edge
    this.#pages = pages
    this.#random = stage.world.random('faults')
  }

  /** When every client should have recovered from the last fault. */
  get recoveredAtMs(): number {
    return Math.max(0, ...this.#periods.map(({ untilMs }) => untilMs))
  }

  /** Returns true if a fault affected any of the pages during this period. */
  affected(pages: readonly Page[], fromMs: number, untilMs = this.#stage.world.nowMs): boolean {
    return this.#periods.some(
      (period) =>
        period.fromMs <= untilMs &&
        period.untilMs >= fromMs &&
        (!period.page || pages.includes(period.page)),
    )
  }

  /**
   * Returns the outages that were long enough for the page to lose its place in a room. Faults add
   * up only if the page may not have recovered between them.
   */
  longOutagesOf(page: Page): Outage[] {
    const outages: Outage[] = []
    const periods = this.#periods.filter((period) => !period.page || period.page === page)

    for (const { fromMs, untilMs, ms, noticeMs } of periods) {
      const last = outages.at(-1)
      if (last !== undefined && fromMs <= last.untilMs) {
        last.untilMs = Math.max(last.untilMs, untilMs)
        last.offlineMs += RETRY_IN_GRACE_MS + ms + noticeMs
      } else {
        outages.push({ fromMs, untilMs, offlineMs: ms + noticeMs })
      }
    }

    return outages.filter(({ offlineMs }) => offlineMs >= COVERED_MS)
  }

  /**
   * Returns true if the room's log may not have covered everything that the page has missed since
   * then. The log survives hibernation only in the sockets that are open at the time.
   */
  mayHaveGap(page: Page, sinceMs: number): boolean {
    const hibernationsAtMs = [...this.#hibernationsAtMs, ...this.#edge.emptyHibernationsAtMs]
    const hasHibernated = hibernationsAtMs.some(
      (atMs) => atMs >= sinceMs && this.affected([page], atMs, atMs),
    )
    const hasTimedOut = this.longOutagesOf(page).some(({ untilMs }) => untilMs >= sinceMs)

    return this.#restartedAtMs >= sinceMs || hasHibernated || hasTimedOut
  }

  inject(fault: Fault, page: Page, ms: number): void {
    const { world, log } = this.#stage
    const untilMs = world.nowMs + ms
    log?.(/^(edge|hiber)/.test(fault) ? 'edge' : page.name, `FAULT: ${fault} for ${ms} ms`)
    this.#stage.count(`faults: ${fault}`)

    switch (fault) {
      case 'cut':
      case 'half-open cut':
        page.refusedUntilMs = Math.max(page.refusedUntilMs, untilMs)
        page.breakConnections({ page: true, edge: fault === 'cut' })
        return this.#trouble(page, ms, 0)

      case 'stall':
      case 'one-way stall':
        this.#stall(page, untilMs, fault === 'stall' ? 'both' : this.#random.pick(['up', 'down']))
        return this.#trouble(page, ms, 0)

      case 'offline':
      case 'black hole':
        if (fault === 'offline') {
          this.#cutDirect(page, this.#pages, untilMs)
        }

        this.#stall(page, untilMs, 'both')
        page.breakConnections({ page: false, edge: false })
        return this.#trouble(page, ms, NOTICE_MS)

      case 'delay':
        page.extraLatencyMs = 200 + this.#random.below(1_500)
        world.at(untilMs, () => {
          page.extraLatencyMs = 0
        })

        return this.#trouble(page, ms + 2 * page.extraLatencyMs, 0)

      case 'direct cut':
        this.healedAtMs = Math.max(this.healedAtMs, untilMs)
        return this.#cutDirect(
          page,
          this.#pages.filter(() => this.#random.chance(0.7)),
          untilMs,
        )

      case 'sleep':
        return this.#sleep(page, ms)

      case 'clock jump':
        page.dateErrorMs += this.#random.pick(CLOCK_JUMPS_MS) * this.#random.pick([1, -1])
        return log?.(page.name, `  the date is now wrong by ${page.dateErrorMs} ms`)

      case 'hibernation':
        this.#hibernationsAtMs.push(world.nowMs)
        return this.#edge.hibernate()

      case 'edge restart':
        this.#restartedAtMs = world.nowMs
        this.#edge.restart(ms)
        return this.#trouble(undefined, ms, 0)

      case 'edge freeze':
        if (this.#edge.realm.isAsleep) {
          return
        }

        this.#edge.realm.sleep(ms, false)
        return this.#trouble(undefined, ms, 0)
    }
  }

  #stall(page: Page, untilMs: number, direction: string): void {
    if (direction !== 'down') {
      page.upStalledUntilMs = Math.max(page.upStalledUntilMs, untilMs)
    }

    if (direction !== 'up') {
      page.downStalledUntilMs = Math.max(page.downStalledUntilMs, untilMs)
    }
  }

  #cutDirect(page: Page, others: readonly Page[], untilMs: number): void {
    for (const other of others) {
      const cutUntilMs = Math.max(page.directCutUntilMs.get(other) ?? 0, untilMs)
      page.directCutUntilMs.set(other, cutUntilMs)
      other.directCutUntilMs.set(page, cutUntilMs)
    }

    directPathDisturbed(page)
  }

  #sleep(page: Page, ms: number): void {
    if (page.isAsleep) {
      return
    }

    const [stopsClock, losesSockets] = [this.#random.chance(0.5), this.#random.chance(0.4)]
    this.#stage.log?.(
      page.name,
      `  its monotonic clock ${stopsClock ? 'stops' : 'runs'}, its sockets ${losesSockets ? 'die' : 'survive'}`,
    )
    page.sleep(ms, stopsClock)

    if (losesSockets) {
      page.breakConnections({ page: false, edge: this.#random.chance(0.5) })
    }

    directPathDisturbed(page)
    this.#trouble(page, ms, losesSockets ? NOTICE_MS : 0)
  }

  /**
   * Records the period that a fault affects. The period includes the reconnect backoff, which grows
   * with the length of the outage and of any faults directly before it.
   */
  #trouble(page: Page | undefined, ms: number, noticeMs: number): void {
    const { nowMs } = this.#stage.world
    const earlier = this.#periods.filter(
      (other) => other.untilMs + 5_000 >= nowMs && (!page || !other.page || other.page === page),
    )
    const endMs = Math.max(nowMs + ms, ...earlier.map(({ untilMs }) => untilMs))
    const backoffMs = earlier.length > 0 ? RECONNECT_MAX_MS : Math.min(RECONNECT_MAX_MS, 4 * ms)
    this.healedAtMs = Math.max(this.healedAtMs, nowMs + ms)
    this.#periods.push({
      page,
      fromMs: nowMs,
      ms,
      noticeMs,
      untilMs: endMs + noticeMs + backoffMs + RECONNECT_MS,
    })
  }
}
