// Keeps a working entry hop and delivery hop for a user of private routes. These are the first and
// the last peer of its route, its *ends*. Each of them sends us a frame in every *tick* of a few
// seconds. We replace one if it falls silent, or if the edge's directory no longer lists it.

import type { PeerId } from '../../../core/identity/peer-id.ts'
import { type Hop, hopsIn, LAYERS } from '../directory.ts'
import { AVOID_TICKS, LAYER_HOPS_MIN, POLL_TICKS, SILENT_TICKS } from '../limits.ts'
import type { HopChoice, RouteEnd } from './hop-choice.ts'

export const ENDS = ['entry', 'delivery'] as const

/** The reasons for giving up a hop, each with the time for which we then avoid it. */
const AVOID_TICKS_BY_REASON = {
  lossy: AVOID_TICKS.lossy,
  left: AVOID_TICKS.absent,
  silent: AVOID_TICKS.absent,
  unlisted: AVOID_TICKS.absent,
  /** The hop answers, but reports that it cannot serve us safely. */
  useless: AVOID_TICKS.absent,
  /** We chose the hop while there were too few to choose from. It has done nothing wrong. */
  provisional: 0,
}

type AbandonReason = keyof typeof AVOID_TICKS_BY_REASON

/** A hop gets longer for its first frame, because we must connect to it first. */
const FIRST_FRAME_TICKS = 2 * SILENT_TICKS
/**
 * How long before its last frame a hop may already have been holding what we sent. An entry hop
 * holds a message for one tick. A delivery hop loses the receipts for our messages, which arrive
 * after a round trip through all hops.
 */
const IN_TRANSIT_TICKS = { entry: 1, delivery: 2 * LAYERS.length }

interface ChosenHop {
  readonly hop: Hop
  readonly isProvisional: boolean
  hasAnswered: boolean
  /**
   * Ticks since its last frame, or since we chose it. Those in which we were offline do not count.
   */
  silentTicks: number
}

interface RouteEndsPorts {
  readonly choice: HopChoice
  /** Returns false while our own connection, through which we reach this hop, is down. */
  isOurConnectionUp(hop: PeerId): boolean
  /** What we have sent since `lostSinceTick` may have been lost with the hop. */
  onAbandoned(end: RouteEnd, lostSinceTick: number): void
}

export class RouteEnds {
  readonly #ports: RouteEndsPorts
  readonly #chosen = new Map<RouteEnd, ChosenHop>()

  constructor(ports: RouteEndsPorts) {
    this.#ports = ports
  }

  get areResponsive(): boolean {
    return ENDS.every((end) => {
      const chosen = this.#chosen.get(end)
      return chosen?.hasAnswered === true && chosen.silentTicks <= SILENT_TICKS
    })
  }

  hopAt(end: RouteEnd): PeerId | undefined {
    return this.#chosen.get(end)?.hop.id
  }

  /** Notes a sign of life. Returns false if the sender is not our hop at this end. */
  acceptFrame(end: RouteEnd, from: PeerId): boolean {
    const chosen = this.#chosen.get(end)
    if (chosen?.hop.id !== from) {
      return false
    }

    chosen.hasAnswered = true
    chosen.silentTicks = 0
    return true
  }

  /** Call this once in each tick, with the hops that the directory lists. */
  beginTick(tick: number, hops: readonly Hop[]): void {
    for (const end of ENDS) {
      this.#countSilentTick(end)

      const reason = this.#findReasonToAbandon(end, hops)
      if (reason !== undefined) {
        this.abandon(end, reason, tick)
      }

      if (!this.#chosen.has(end)) {
        this.#choose(end, hops)
      }
    }
  }

  /** Gives up the hop at this end. `beginTick` then chooses another. */
  abandon(end: RouteEnd, reason: AbandonReason, tick: number): void {
    const chosen = this.#chosen.get(end)
    if (chosen === undefined) {
      return
    }

    const avoidTicks = AVOID_TICKS_BY_REASON[reason]
    if (avoidTicks > 0) {
      this.#ports.choice.avoid(chosen.hop.id, tick + avoidTicks)
    }

    this.#chosen.delete(end)

    // A lossy hop may have dropped anything that we have ever sent through it.
    const lastFrameTick = chosen.hasAnswered ? tick - chosen.silentTicks : tick
    const lostSinceTick = reason === 'lossy' ? 0 : lastFrameTick - IN_TRANSIT_TICKS[end]
    this.#ports.onAbandoned(end, lostSinceTick)
  }

  #countSilentTick(end: RouteEnd): void {
    const chosen = this.#chosen.get(end)
    if (chosen !== undefined && this.#ports.isOurConnectionUp(chosen.hop.id)) {
      chosen.silentTicks++
    }
  }

  #findReasonToAbandon(end: RouteEnd, hops: readonly Hop[]): AbandonReason | undefined {
    const chosen = this.#chosen.get(end)
    if (chosen === undefined) {
      return undefined
    }

    if (this.#ports.isOurConnectionUp(chosen.hop.id)) {
      if (isUnlisted(chosen.hop, hopsIn(hops, end))) {
        return 'unlisted'
      }

      if (isSilent(chosen, this.#otherEnd(end))) {
        return 'silent'
      }
    }

    const hasChoiceNow = chosen.isProvisional && this.#hasEnoughAlternatives(chosen.hop)
    return hasChoiceNow ? 'provisional' : undefined
  }

  #choose(end: RouteEnd, hops: readonly Hop[]): void {
    const hop = this.#ports.choice.choose(end, hops, this.#otherEnd(end)?.hop)
    if (hop !== undefined) {
      const isProvisional = !this.#hasEnoughAlternatives(hop)
      this.#chosen.set(end, { hop, isProvisional, hasAnswered: false, silentTicks: 0 })
    }
  }

  /** `HopChoice` ranks the hops for an end only once the directory lists enough of them. */
  #hasEnoughAlternatives(hop: Hop): boolean {
    return this.#ports.choice.ranking.includes(hop.id)
  }

  #otherEnd(end: RouteEnd): ChosenHop | undefined {
    return this.#chosen.get(end === 'entry' ? 'delivery' : 'entry')
  }
}

/** After an edge outage the directory is incomplete for a while, so a short list proves nothing. */
function isUnlisted(hop: Hop, listed: readonly Hop[]): boolean {
  return listed.length >= LAYER_HOPS_MIN && !listed.some(({ id }) => id === hop.id)
}

function isSilent(chosen: ChosenHop, otherEnd: ChosenHop | undefined): boolean {
  const allowedTicks = chosen.hasAnswered ? SILENT_TICKS : FIRST_FRAME_TICKS

  // If the other end has fallen silent too, we may be offline. The directory's next round will
  // tell, so we wait for that.
  const isOtherSilent = otherEnd?.hasAnswered === true && otherEnd.silentTicks >= SILENT_TICKS
  return chosen.silentTicks > allowedTicks + (isOtherSilent ? POLL_TICKS : 0)
}
