// Forms groups from the peers that are ready to average. Any peer can be asked to coordinate, even
// one that is not averaging itself.
//
// A *tag* identifies the vector that a group averages round after round. The *base* is the previous
// average, to which each round adds the mean change.

import { BoundedMap } from '../../../core/base/containers/bounded-map.ts'
import { randomU32 } from '../../../core/base/machine-interface.ts'
import { type Frame, NO_BASE_HASH } from '../frames.ts'
import { GATHER_MS_MAX } from '../limits.ts'
import { orderMembers } from './grid.ts'
import { planRound } from './plan.ts'
import { downloadAllowanceMs } from './timeouts.ts'
import type { AveragingContext, ReadyPeer } from './types.ts'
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

/** What all members are told. Each `group` frame also repeats its recipient's own ticket. */
type Group = Omit<Frame<'group'>, 'kind' | 'ticket'>

/** The peers that are waiting for the next group of one tag. */
interface Gathering {
  readonly ready: Map<string, ReadyPeer>
  /** When the group is formed from whoever is ready by then. */
  closesAtMs: number
  heartbeatAtMs: number
}

export class Coordinator {
  readonly #context: AveragingContext
  readonly #gatherings = new Map<string, Gathering>()
  /** The most recent group of each tag. */
  readonly #lastGroups = new BoundedMap<string, Group>(GROUPS_KNOWN_MAX)

  constructor(context: AveragingContext) {
    this.#context = context
  }

  get wakeAtMs(): number {
    const deadlines = [...this.#gatherings.values()].map(({ closesAtMs, heartbeatAtMs }) =>
      Math.min(closesAtMs, heartbeatAtMs),
    )

    return Math.min(...deadlines)
  }

  /** Adds a peer to those who wait for the next group. */
  addReadyPeer(peer: string, frame: Frame<'ready'>): void {
    const { nowMs, emit } = this.#context
    const { tag, vectorLength } = frame
    const peerGatherings = [...this.#gatherings.values()].filter(({ ready }) => ready.has(peer))
    if (peerGatherings.length >= GATHERINGS_PER_PEER_MAX) {
      return emit({ kind: 'drop', reason: 'rate-limited' })
    }

    const gathering = this.#gatherings.get(tag) ?? {
      ready: new Map(),
      closesAtMs: nowMs + GATHER_MS_MAX + downloadAllowanceMs(vectorLength),
      heartbeatAtMs: nowMs + HEARTBEAT_INTERVAL_MS,
    }

    this.#gatherings.set(tag, gathering)
    gathering.ready.set(peer, { ...frame, peer })
    this.#sendHeartbeat(peer, tag)
  }

  removeReadyPeer(peer: string, tag: string): void {
    this.#gatherings.get(tag)?.ready.delete(peer)

    // The peer may have cancelled because we seemed unresponsive. Show that it can use us again.
    this.#sendHeartbeat(peer, tag)
  }

  /** Groups formed by other coordinators are remembered too, in case this peer has to take over. */
  rememberGroup(group: Group): void {
    this.#lastGroups.set(group.tag, group)
  }

  /** Forms the groups that are complete or out of time, and sends the heartbeats that are due. */
  advance(): void {
    for (const [tag, gathering] of this.#gatherings) {
      this.#removeAbsentPeers(gathering)

      if (gathering.ready.size === 0) {
        this.#gatherings.delete(tag)
      } else {
        this.#advanceGathering(tag, gathering)
      }
    }
  }

  #removeAbsentPeers({ ready }: Gathering): void {
    for (const peer of ready.keys()) {
      if (!this.#isPresent(peer)) {
        ready.delete(peer)
      }
    }
  }

  #advanceGathering(tag: string, gathering: Gathering): void {
    const { nowMs } = this.#context
    const { ready } = gathering
    const expected = this.#expectedPeers(tag)
    const readyCount = expected.filter((peer) => ready.has(peer)).length

    // In the first round we do not wait for half, as most peers may not be averaging this vector.
    const isFirstRound = !this.#lastGroups.has(tag)
    if (isFirstRound || 2 * readyCount >= expected.length) {
      this.#beginGracePeriod(tag, gathering)
    }

    if (readyCount === expected.length || nowMs >= gathering.closesAtMs) {
      this.#formGroup(tag, [...ready.values()])
    } else if (nowMs >= gathering.heartbeatAtMs) {
      gathering.heartbeatAtMs = nowMs + HEARTBEAT_INTERVAL_MS
      for (const peer of ready.keys()) {
        this.#sendHeartbeat(peer, tag)
      }
    }
  }

  /** Returns the remaining members of the previous group, or in the first round all peers. */
  #expectedPeers(tag: string): string[] {
    const { self, peers, skippedCoordinators } = this.#context
    const known = this.#lastGroups.get(tag)?.members.map(({ peer }) => peer) ?? [self, ...peers]

    // A peer that has recently failed to answer as our coordinator is not worth waiting for.
    return known.filter((peer) => this.#isPresent(peer) && !skippedCoordinators.has(peer))
  }

  /** Brings the deadline forward. Calling this again never postpones it. */
  #beginGracePeriod(tag: string, gathering: Gathering): void {
    // New members of the last group may still be downloading its base, and get extra time.
    const last = this.#lastGroups.get(tag)
    const hadBase = last !== undefined && last.baseHash !== NO_BASE_HASH
    const isDownloading = hadBase && last.members.some(({ hasBase }) => !hasBase)
    const lengths = [...gathering.ready.values()].map(({ vectorLength }) => vectorLength)
    const extraMs = isDownloading ? downloadAllowanceMs(median(lengths)) : 0

    const graceEndsAtMs = this.#context.nowMs + GRACE_MS + extraMs
    gathering.closesAtMs = Math.min(gathering.closesAtMs, graceEndsAtMs)
  }

  #formGroup(tag: string, ready: ReadyPeer[]): void {
    const { self, random, emit } = this.#context
    this.#gatherings.delete(tag)

    const { baseHash, lastRound } = chooseBase(ready, self)

    // Sorting makes the order independent of who was ready first.
    ready.sort((a, b) => (a.peer < b.peer ? -1 : 1))
    const plan = planRound(orderMembers(ready, lastRound))
    const members = plan.members.map((member) => ({
      peer: member.peer,
      uplinkKbps: member.uplinkKbps,
      hasBase: member.baseHash === baseHash,
    }))

    const groupId = randomU32(random)
    const group: Group = { ...plan, members, tag, groupId, round: lastRound + 1, baseHash }
    this.rememberGroup(group)

    for (const { peer, ticket } of ready) {
      emit({ kind: 'send', to: peer, frame: { kind: 'group', ...group, ticket } })
    }
  }

  #sendHeartbeat(to: string, tag: string): void {
    this.#context.emit({ kind: 'send', to, frame: { kind: 'coordinatorAlive', tag } })
  }

  #isPresent(peer: string): boolean {
    return peer === this.#context.self || this.#context.peers.has(peer)
  }
}

/**
 * Chooses the base that most peers share. If no base is shared by more than a third of the peers
 * that have one, the coordinator prefers its own.
 */
function chooseBase(
  ready: readonly ReadyPeer[],
  self: string,
): { readonly baseHash: string; readonly lastRound: number } {
  const medianRound = (peers: readonly ReadyPeer[]) => median(peers.map((peer) => peer.lastRound))

  const holders = ready.filter(({ baseHash }) => baseHash !== NO_BASE_HASH)
  if (holders.length === 0) {
    return { baseHash: NO_BASE_HASH, lastRound: medianRound(ready) }
  }

  const holdersOfSameBase = (holder: ReadyPeer) =>
    holders.filter(({ baseHash }) => baseHash === holder.baseHash)
  const mostSharedFirst = (a: ReadyPeer, b: ReadyPeer) =>
    holdersOfSameBase(b).length - holdersOfSameBase(a).length || b.lastRound - a.lastRound

  const best = holders.toSorted(mostSharedFirst)[0]!
  const ours = holders.find(({ peer }) => peer === self)
  const isWidelyShared = 3 * holdersOfSameBase(best).length > holders.length
  const chosen = isWidelyShared ? best : (ours ?? best)

  return { baseHash: chosen.baseHash, lastRound: medianRound(holdersOfSameBase(chosen)) }
}
