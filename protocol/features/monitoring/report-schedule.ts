// Decides when a client reports to one of its rooms. Each report wakes the room, so a client checks
// once per period whether it has news, and otherwise only sends a heartbeat. See README.md.

import { RateLimiter } from '../../core/base/token-bucket.ts'
import { isLiveView } from '../../core/edge/report-period.ts'
import {
  EXTRA_REPORTS_BURST,
  FULL_PERIOD,
  LOSS_HEALTHY,
  ROUND_TRIP_DEGRADED_MS,
  ROUND_TRIP_HEALTHY_MS,
} from './limits.ts'

/**
 * A `check` ends a period, and some checks are a `heartbeat` too. An `extra` report comes between
 * two checks: after entering the room, or when the page may be about to end.
 */
export type Occasion = 'check' | 'heartbeat' | 'extra'

export interface ObservedLink {
  readonly peer: string
  /** The peer's address in the room, if it is a member. */
  readonly address?: number
  readonly direct: boolean
  readonly roundTripMs: number | undefined
  readonly loss?: number | undefined
}

interface Observed {
  readonly links: readonly ObservedLink[]
  /** True if there is news besides the links, such as an error. */
  readonly hasNews: boolean
  readonly everyMs: number
}

export class ReportSchedule {
  readonly #extraReports = new RateLimiter()
  /** The links in our last report, or undefined if the room may have none from us. */
  #reportedLinks: ReadonlySet<string> | undefined
  /**
   * A room that has just sent a summary holds news back until its first event in the next period.
   * It has no timer, so we provide that event with one more report.
   */
  #followUpAtMs = Number.POSITIVE_INFINITY

  /** A room forgets our report when we lose our socket. */
  onEntered(): void {
    this.#reportedLinks = undefined
  }

  /** Returns the kind of report that the caller must send now, if any. */
  decide(occasion: Occasion, observed: Observed, nowMs: number): 'news' | 'routine' | undefined {
    const { everyMs } = observed
    const extraRate = { perSecond: 1_000 / everyMs, burst: EXTRA_REPORTS_BURST }
    if (occasion === 'extra' && !this.#extraReports.take(extraRate, 1, nowMs).ok) {
      return undefined
    }

    const links = new Set(observed.links.map(classifyLink))
    const reported = this.#reportedLinks
    this.#reportedLinks = links

    // The first link of a pair is no news, because a room sends a summary anyway once both of its
    // members have reported.
    const haveLinksChanged =
      reported === undefined
        ? links.size > 1
        : links.size !== reported.size || [...links].some((link) => !reported.has(link))

    if (observed.hasNews || haveLinksChanged || isLiveView(everyMs)) {
      this.#followUpAtMs = nowMs + FULL_PERIOD * everyMs
      return 'news'
    }

    const isFollowUp = nowMs >= this.#followUpAtMs
    if (isFollowUp) {
      this.#followUpAtMs = Number.POSITIVE_INFINITY
    }

    return isFollowUp || occasion !== 'check' || reported === undefined ? 'routine' : undefined
  }
}

/** A link is news when its path changes, or when it crosses a limit that decides about health. */
function classifyLink({ peer, address, direct, roundTripMs, loss = 0 }: ObservedLink): string {
  const limitsMs = [0, ROUND_TRIP_HEALTHY_MS, ROUND_TRIP_DEGRADED_MS]
  const slowness = limitsMs.filter((ms) => roundTripMs !== undefined && roundTripMs >= ms).length

  return [peer, address, direct, slowness, loss > LOSS_HEALTHY].join()
}
