// Forms groups from the peers that are ready to average. Any peer can be asked to coordinate, even
// one that is not averaging itself.
//
// A *tag* identifies the vector that a group averages round after round. The *base* is the previous
// average, to which each round adds the mean change. It is named by its hash, or by an empty string
// before the first round.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { randomU32 } from '../../core/base/machine-interface.ts'
import type { Frame } from '../frames.ts'
import { GATHER_MS_MAX } from '../limits.ts'
import {
  baseDownloadMs,
  type Candidate,
  NO_BASE_HASH,
  orderByLatency,
  planRound,
  rotate,
} from './plan.ts'
import type { Context } from './types.ts'
import { median } from './vectors.ts'

/**
 * Once half of the expected peers are ready, the coordinator waits this long for the rest before it
 * starts the round.
 */
const GRACE_MS = 2_000
/** Interval at which a coordinator sends heartbeats to waiting peers. */
const HEARTBEAT_INTERVAL_MS = 500
/**
 * Maximum number of pending requests for a group that a coordinator accepts from one peer. Further
 * requests are dropped as `rate-limited`.
 */
const GATHERINGS_PER_PEER_MAX = 256
/**
 * Maximum number of groups whose members a coordinator remembers. Beyond this limit, the oldest
 * group is evicted.
 */
const GROUPS_KNOWN_MAX = 1_024

/** The peers that are waiting for the next group of one tag. */
interface Gathering {
  readonly ready: Map<string, Candidate>
  /** When the group is formed from whoever is ready by then. */
  closesAtMs: number
  heartbeatAtMs: number
}

export class Coordinator {
  readonly #context: Context
  readonly #gatherings = new Map<string, Gathering>()
  /** The most recent group of each tag. */
  readonly #lastGroups = new BoundedMap<string, Frame<'group'>>(GROUPS_KNOWN_MAX)

  constructor(context: Context) {
    this.#context = context
  }

  get wakeAtMs(): number {
    const deadlines = [...this.#gatherings.values()].map(({ closesAtMs, heartbeatAtMs }) =>
      Math.min(closesAtMs, heartbeatAtMs),
    )

    return Math.min(...deadlines)
  }

  /** Adds a peer to those who wait for the next group. Each `wait` frame is a heartbeat. */
  addReadyPeer(peer: string, frame: Frame<'ready'>): void {
    const { tag } = frame
    const peerGatherings = [...this.#gatherings.values()].filter(({ ready }) => ready.has(peer))
    if (peerGatherings.length >= GATHERINGS_PER_PEER_MAX) {
      return this.#context.emit({ kind: 'drop', reason: 'rate-limited' })
    }

    const gathering = this.#gatherings.get(tag) ?? {
      ready: new Map(),
      closesAtMs: this.#context.nowMs + GATHER_MS_MAX + baseDownloadMs(frame.length),
      heartbeatAtMs: this.#context.nowMs + HEARTBEAT_INTERVAL_MS,
    }

    this.#gatherings.set(tag, gathering)
    gathering.ready.set(peer, { ...frame, peer })
    this.#context.emit({ kind: 'send', to: peer, frame: { kind: 'wait', tag } })
  }

  /**
   * Withdraws a peer. The peer may have cancelled because we seemed unresponsive, so we reply to
   * show that it can use us as its coordinator in the next round.
   */
  removeReadyPeer(peer: string, tag: string): void {
    this.#gatherings.get(tag)?.ready.delete(peer)
    this.#context.emit({ kind: 'send', to: peer, frame: { kind: 'wait', tag } })
  }

  /** Groups formed by other coordinators are remembered too, in case this peer has to take over. */
  rememberGroup(group: Frame<'group'>): void {
    this.#lastGroups.set(group.tag, group)
  }

  advance(): void {
    const { nowMs, emit } = this.#context
    for (const [tag, gathering] of this.#gatherings) {
      const { ready } = gathering
      for (const peer of ready.keys()) {
        if (!this.#isPresent(peer)) {
          ready.delete(peer)
        }
      }

      if (ready.size === 0) {
        this.#gatherings.delete(tag)
        continue
      }

      const expected = this.#expectedPeers(tag)
      const readyCount = expected.filter((peer) => ready.has(peer)).length

      // The grace period begins once half are ready. In the first round it begins at once, because
      // most peers may not be averaging this vector at all.
      const isFirstRound = this.#lastGroups.get(tag) === undefined
      if (isFirstRound || 2 * readyCount >= expected.length) {
        gathering.closesAtMs = Math.min(gathering.closesAtMs, this.#graceEndsAtMs(tag, gathering))
      }

      if (readyCount === expected.length || nowMs >= gathering.closesAtMs) {
        this.#formGroup(tag, [...ready.values()])
      } else if (nowMs >= gathering.heartbeatAtMs) {
        gathering.heartbeatAtMs = nowMs + HEARTBEAT_INTERVAL_MS
        for (const to of ready.keys()) {
          emit({ kind: 'send', to, frame: { kind: 'wait', tag } })
        }
      }
    }
  }

  /** Returns the remaining members of the previous group, or in the first round all peers. */
  #expectedPeers(tag: string): string[] {
    const { self, peers, skippedCoordinators } = this.#context
    const known = this.#lastGroups.get(tag)?.members.map(({ peer }) => peer) ?? [self, ...peers]

    return known.filter((peer) => this.#isPresent(peer) && !skippedCoordinators.has(peer))
  }

  /** New members of the last group may still be downloading its base, and get extra time. */
  #graceEndsAtMs(tag: string, { ready }: Gathering): number {
    const last = this.#lastGroups.get(tag)
    const hadBase = last !== undefined && last.base !== NO_BASE_HASH
    const isDownloading = hadBase && last.members.some(({ hasBase }) => !hasBase)
    const lengths = [...ready.values()].map(({ length }) => length)
    const extraMs = isDownloading ? baseDownloadMs(median(lengths)) : 0

    return this.#context.nowMs + GRACE_MS + extraMs
  }

  #formGroup(tag: string, ready: Candidate[]): void {
    const { random, emit } = this.#context
    this.#gatherings.delete(tag)

    const { base, round } = commonBase(ready, this.#context.self)

    // Each member averages the segment of the vector that matches its position. We rotate the order
    // in every round, so that no peer controls the same segment for long.
    ready.sort((a, b) => (a.peer < b.peer ? -1 : 1))
    const ordered = orderByLatency(ready, round) ?? rotate(ready, round)
    const plan = planRound(ordered)
    const members = plan.members.map((member) => ({
      peer: member.peer,
      uplinkKbps: member.uplinkKbps,
      hasBase: member.base === base,
    }))

    const id = randomU32(random)
    const group = {
      ...plan,
      kind: 'group',
      tag,
      // Each recipient's copy gets the random ticket that its own `ready` frame carried.
      ticket: 0,
      id,
      round: round + 1,
      base,
      members,
    } as const

    this.rememberGroup(group)

    for (const { peer, ticket } of ready) {
      emit({ kind: 'send', to: peer, frame: { ...group, ticket } })
    }
  }

  #isPresent(peer: string): boolean {
    return peer === this.#context.self || this.#context.peers.has(peer)
  }
}

/**
 * Chooses the previous average that most peers share. If no average is shared by more than a third
 * of the peers that have one, the coordinator prefers its own.
 */
function commonBase(ready: readonly Candidate[], self: string): Pick<Candidate, 'base' | 'round'> {
  const holders = ready.filter(({ base }) => base !== NO_BASE_HASH)
  if (holders.length === 0) {
    return { base: NO_BASE_HASH, round: median(ready.map(({ round }) => round)) }
  }

  const holdersOfSameBase = (candidate: Candidate) =>
    holders.filter(({ base }) => base === candidate.base)
  const mostSharedFirst = (a: Candidate, b: Candidate) =>
    holdersOfSameBase(b).length - holdersOfSameBase(a).length || b.round - a.round

  const best = holders.toSorted(mostSharedFirst)[0]!
  const ours = holders.find(({ peer }) => peer === self)
  const isWidelyShared = 3 * holdersOfSameBase(best).length > holders.length
  const chosen = isWidelyShared ? best : (ours ?? best)

  return { base: chosen.base, round: median(holdersOfSameBase(chosen).map(({ round }) => round)) }
}
