// Before each round of averaging, a peer asks one peer of the room, the *coordinator*, to put it in
// a group. This class is one such request, which series.ts makes. It sends `ready`, and turns to
// another coordinator if the first leaves or takes too long. The answer is a `group` frame.
//
// A *tag* identifies the vector, and all peers derive the same coordinator from it.

import { randomU32 } from '../../../core/base/machine-interface.ts'
import type { Frame } from '../frames.ts'
import { RING_PEERS_MAX, ROUND_TRIP_MS_MAX } from '../limits.ts'
import { gatherMs } from './timeouts.ts'
import type { AveragingContext } from './types.ts'

/**
 * A coordinator is replaced if it has not answered this long after our wait has ended. Its silence
 * before that means nothing, because its own training may be blocking its thread.
 */
const ANSWER_MS_MAX = 2_000

/** What a `ready` frame says about our vector. */
interface VectorDescription {
  readonly tag: string
  /** The number of the last round that we have completed. */
  readonly lastRound: number
  readonly vectorLength: number
  readonly examples: number
  readonly waitMs: number
  /** True if the values are sent without compression. */
  readonly isExact: boolean
  /** The hash of the previous average, if we have one. */
  readonly baseHash: string
  readonly sharedRounds: number
  readonly norm: number
  readonly previousNorm: number
}

export class GroupRequest {
  readonly #context: AveragingContext
  readonly #vector: VectorDescription
  /** A random number that the `group` frame must repeat, so that we recognize a stale one. */
  readonly #ticket: number
  /**
   * The coordinators that we sent `ready` to, ending with the current one. An earlier coordinator
   * may still include us in a group before our `cancelReady` arrives.
   */
  readonly #contacted: string[] = []
  /** Coordinators that have let this request time out. We never ask them again. */
  readonly #failedCoordinators = new Set<string>()
  /** When we give up on the coordinator. */
  #giveUpAtMs = Infinity

  constructor(context: AveragingContext, vector: VectorDescription) {
    this.#context = context
    this.#vector = vector
    this.#ticket = randomU32(context.random)
  }

  get wakeAtMs(): number {
    return this.#giveUpAtMs
  }

  get #coordinator(): string | undefined {
    return this.#contacted.at(-1)
  }

  /** Sends `ready` at first, and again whenever the coordinator changes or times out. */
  advance(): void {
    const isOverdue = this.#context.nowMs >= this.wakeAtMs
    if (isOverdue) {
      this.#excludeCoordinator()
    }

    const coordinator = this.#chooseCoordinator()
    if (coordinator !== this.#coordinator) {
      this.cancel()
      this.#ask(coordinator)
    } else if (isOverdue) {
      // Any other peer would have been replaced, so we are the coordinator ourselves. Try again.
      this.#ask(coordinator)
    }
  }

  #excludeCoordinator(): void {
    const { self, skippedCoordinators, nowMs } = this.#context
    const coordinator = this.#coordinator
    if (coordinator === undefined || coordinator === self) {
      return
    }

    skippedCoordinators.skip(coordinator, nowMs)

    // `skippedCoordinators` forgives a peer that recovers. This request never does, so that a peer
    // that fails again and again cannot keep it waiting for ever.
    this.#failedCoordinators.add(coordinator)
  }

  /** Returns the peer whose id is closest to the tag, among ourselves and those not excluded. */
  #chooseCoordinator(): string {
    const { self, peers, skippedCoordinators } = this.#context
    const others = [...peers].filter(
      (peer) => !skippedCoordinators.has(peer) && !this.#failedCoordinators.has(peer),
    )

    return others.reduce((a, b) => (isNearer(this.#vector.tag, a, b) ? a : b), self)
  }

  #ask(coordinator: string): void {
    const { nowMs, emit } = this.#context

    this.#contacted.push(coordinator)
    this.#giveUpAtMs = nowMs + gatherMs(this.#vector) + ANSWER_MS_MAX
    emit({ kind: 'send', to: coordinator, frame: this.#readyFrame() })
  }

  isAnsweredBy(from: string, answer: Frame<'group' | 'wrongLength' | 'diverged'>): boolean {
    return answer.ticket === this.#ticket && this.#contacted.includes(from)
  }

  /** If an earlier coordinator has answered after all, we withdraw from the current one. */
  onAnswered(from: string): void {
    if (from !== this.#coordinator) {
      this.cancel()
    }
  }

  cancel(): void {
    const to = this.#coordinator
    if (to !== undefined) {
      this.#context.emit({
        kind: 'send',
        to,
        frame: { kind: 'cancelReady', tag: this.#vector.tag },
      })
    }
  }

  /** Describes our vector and our links, from which the coordinator plans the round. */
  #readyFrame(): Frame<'ready'> {
    const { peers, linkTo } = this.#context
    const links = [...peers].map((peer) => ({ peer, ...linkTo(peer) }))

    const slowestMs = Math.max(0, ...links.map(({ roundTripMs }) => roundTripMs))

    // From these, the coordinator decides whether a small group should pass its values in a ring.
    const relayedLinks = links.filter(({ isRelayed }) => isRelayed).slice(0, RING_PEERS_MAX)

    return {
      kind: 'ready',
      ...this.#vector,
      ticket: this.#ticket,
      uplinkKbps: Math.round(links.reduce((sum, { kbps }) => sum + kbps, 0)),
      slowestRoundTripMs: Math.min(ROUND_TRIP_MS_MAX, Math.round(slowestMs)),
      relayedLinks,
    }
  }
}

/** Returns true if `a` is closer to the tag than `b` is, by XOR distance. */
function isNearer(tag: string, a: string, b: string): boolean {
  // The first character in which the two ids differ decides.
  let i = 0
  while (i < a.length && a[i] === b[i]) {
    i++
  }

  return (a.charCodeAt(i) ^ tag.charCodeAt(i)) < (b.charCodeAt(i) ^ tag.charCodeAt(i))
}
