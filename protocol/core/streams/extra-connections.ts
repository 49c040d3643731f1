// Decides when the streams of a link use extra connections beside its main one, and when those are
// opened and closed. README.md explains why they are faster.
//
// Nothing tells in advance whether they will help, so a large transfer tries them, and compares its
// rate with and without them. Each side decides that for its own data. Neither needs to announce
// its decision, because a connection closes when both have stopped using it.
//
// Invariants
// 1. There are at most three, and they are opened only while large data takes the direct path.
// 2. A connection that has delivered nothing in either direction for `EXTRA_IDLE_MS` is closed.
// 3. Attempts that fail, and trials that show no gain, are repeated only after a long wait.

import { backoffMs } from '../base/backoff.ts'
import { MIB, NEVER } from '../base/units.ts'
import type { ConnectionEvent, StreamsEffect } from './host-interface.ts'
import { EXTRA_CONNECTIONS, EXTRA_IDLE_MS } from './limits.ts'
import { type Pacer, SAFE_WINDOW_BYTES } from './pacer.ts'

/** Less than this is over before another connection has opened and gathered speed. */
const LARGE_BYTES = MIB
/** Below this round trip, one connection is usually fast enough, so we measure it first. */
const LONG_PATH_MS = 30
/** A short path that delivers this much loses few packets, and a trial would only cost CPU time. */
const FAST_BYTES_PER_MS = 3_000

/** We measure one connection for this much time with data in flight, and this many round trips. */
const SAMPLE_MS = 600
const SAMPLE_ROUND_TRIPS = 8
/** Several are measured this many times as long, because they first have to gather speed. */
const SPREAD_SAMPLE_FACTOR = 5
/** Extra connections are worth their cost if they raise the rate by this factor. */
const GAIN_MIN = 1.25

const TRIAL_WAIT_MIN_MS = 30_000
const TRIAL_WAIT_MAX_MS = 600_000
const ATTEMPT_WAIT_MS = 60_000

interface Extra {
  /** A connection is `retired` once the link has had to repeat a message that it was given. */
  state: 'attempting' | 'open' | 'retired'
  closeAtMs: number
}

/** What has been delivered since the last decision. */
class Sample {
  bytes = 0
  ms = 0
  /** The part of `bytes` that was delivered while the windows were full. */
  limitedBytes = 0
}

export class ExtraConnections {
  readonly #emit: (effect: StreamsEffect) => void
  readonly #extras = new Map<number, Extra>()
  /** True while we want our data to take the extra connections. */
  #isSpreading = false
  #sample = new Sample()
  /** How much the main connection has carried alone since it had room to spare, or a file began. */
  #limitedBytes = 0

  /** The latest rates, in bytes per millisecond. */
  #aloneRate = 0
  #spreadRate = 0

  #vainTrials = 0
  #trialAtMs = 0
  #attemptAtMs = 0

  constructor(emit: (effect: StreamsEffect) => void) {
    this.#emit = emit
  }

  /** The connections that may take our next message. */
  get usable(): number[] {
    const extras = this.#isSpreading ? [...this.#extras] : []
    return extras.filter(([, { state }]) => state === 'open').map(([connection]) => connection)
  }

  get wakeAtMs(): number {
    return Math.min(NEVER, ...[...this.#extras.values()].map(({ closeAtMs }) => closeAtMs))
  }

  /** This much is about to be sent. On a long path, we do not wait to see that it is slow. */
  expect(bytes: number, pacer: Pacer, nowMs: number): void {
    if (!this.#isSpreading) {
      this.#sample = new Sample()
      this.#limitedBytes = 0
    }

    const isPromising = pacer.shortestRoundTripMs >= LONG_PATH_MS && nowMs >= this.#trialAtMs
    if (bytes < LARGE_BYTES || pacer.path !== 'direct' || !isPromising) {
      return
    }

    // This is the best that one connection can be relied on to do. If several do not beat that, we
    // go back to one, and so measure what it really does.
    if (this.#extras.size === 0) {
      this.#aloneRate = SAFE_WINDOW_BYTES / pacer.shortestRoundTripMs
    }

    this.#spread(nowMs)
  }

  /** These bytes have arrived, `ms` of sending after those before them. */
  onDelivered(bytes: number, ms: number, wasFull: boolean, pacer: Pacer, nowMs: number): void {
    if (pacer.path !== 'direct') {
      return this.#setSpreading(false)
    }

    const sample = this.#sample
    sample.bytes += bytes
    sample.ms += ms
    sample.limitedBytes += wasFull ? bytes : 0

    const aloneMs = Math.max(SAMPLE_MS, SAMPLE_ROUND_TRIPS * pacer.shortestRoundTripMs)
    if (sample.ms < aloneMs * (this.#isSpreading ? SPREAD_SAMPLE_FACTOR : 1)) {
      return
    }

    this.#sample = new Sample()

    if (this.#isSpreading) {
      this.#judgeSpread(sample, nowMs)
    } else {
      this.#judgeAlone(sample, pacer, nowMs)
    }
  }

  #judgeAlone({ bytes, ms, limitedBytes }: Sample, pacer: Pacer, nowMs: number): void {
    this.#aloneRate = bytes / ms

    // Otherwise the writer, the reader or a bandwidth limit sets the pace.
    const isLimitedByPath = limitedBytes >= bytes / 2
    this.#limitedBytes = isLimitedByPath ? this.#limitedBytes + bytes : 0

    const isFastEnough =
      pacer.shortestRoundTripMs < LONG_PATH_MS && this.#aloneRate >= FAST_BYTES_PER_MS
    if (!isLimitedByPath || isFastEnough) {
      return
    }

    // Going back to connections that are still open costs nothing.
    const areOpen = this.#extras.size > 0
    const wereFaster = this.#spreadRate >= GAIN_MIN * this.#aloneRate
    const isTrialDue = nowMs >= this.#trialAtMs && (areOpen || this.#limitedBytes >= LARGE_BYTES)
    if (isTrialDue || (areOpen && wereFaster)) {
      this.#spread(nowMs)
    }
  }

  #judgeSpread({ bytes, ms }: Sample, nowMs: number): void {
    // Without a connection, there is nothing to judge. It is either being opened, or soon closed.
    if (this.usable.length === 0) {
      return
    }

    this.#spreadRate = bytes / ms

    if (this.#spreadRate >= GAIN_MIN * this.#aloneRate) {
      this.#vainTrials = 0
      this.#trialAtMs = 0
      this.#spread(nowMs)
    } else {
      this.#trialAtMs = nowMs + backoffMs(this.#vainTrials++, TRIAL_WAIT_MIN_MS, TRIAL_WAIT_MAX_MS)
      this.#setSpreading(false)
    }
  }

  /** Opens the connections that are missing, and uses those that exist. */
  #spread(nowMs: number): void {
    for (const connection of EXTRA_CONNECTIONS) {
      if (!this.#extras.has(connection) && nowMs >= this.#attemptAtMs) {
        this.#extras.set(connection, { state: 'attempting', closeAtMs: NEVER })
        this.#emit({ kind: 'connect', connection })
      }
    }

    this.#setSpreading(this.#extras.size > 0)
  }

  #setSpreading(isSpreading: boolean): void {
    if (isSpreading !== this.#isSpreading) {
      this.#isSpreading = isSpreading
      this.#sample = new Sample()
    }
  }

  onEvent(connection: number, event: ConnectionEvent | 'failed', pacer: Pacer, nowMs: number) {
    const extra = this.#extras.get(connection)

    if (event === 'opened') {
      this.#extras.set(connection, { state: 'open', closeAtMs: nowMs + EXTRA_IDLE_MS })
      this.#sample = new Sample()
      return pacer.forget(connection)
    }

    if (extra?.state === 'attempting' && event === 'closed') {
      this.#attemptAtMs = nowMs + ATTEMPT_WAIT_MS
    } else if (extra === undefined || extra.state === 'attempting') {
      return // This is about an earlier connection with the same number.
    }

    if (event === 'closed') {
      this.#remove(connection)
    } else if (event === 'failed') {
      extra.state = 'retired'
    } else {
      extra.closeAtMs = nowMs + EXTRA_IDLE_MS
    }
  }

  closeIdle(nowMs: number): void {
    for (const [connection, { closeAtMs }] of this.#extras) {
      if (closeAtMs <= nowMs) {
        this.#remove(connection)
        this.#emit({ kind: 'disconnect', connection })
      }
    }
  }

  #remove(connection: number): void {
    this.#extras.delete(connection)

    if (this.#extras.size === 0) {
      this.#setSpreading(false)
    }
  }
}
