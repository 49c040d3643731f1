// Forms groups from the peers that are ready to average. Any peer can be asked to coordinate, even
// one that is not averaging itself.
//
// A *tag* identifies the vector that a group averages round after round. The *base* is the previous
// average, to which each round adds the mean change.

import { BoundedMap } from '../../../core/base/containers/bounded-map.ts'
import { randomU32 } from '../../../core/base/machine-interface.ts'
import { type Frame, NO_BASE_HASH } from '../frames.ts'
import { orderMembers } from './grid.ts'
import { planRound } from './plan.ts'
import { gatherMs } from './timeouts.ts'
import type { AveragingContext, ReadyPeer } from './types.ts'
import { median } from './vectors.ts'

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
type Gathering = Map<string, ReadyPeer & { readonly waitsUntilMs: number }>

export class Coordinator {
  readonly #context: AveragingContext
  readonly #gatherings = new Map<string, Gathering>()
  /** The most recent group of each tag. */
  readonly #lastGroups = new BoundedMap<string, Group>(GROUPS_KNOWN_MAX)

  constructor(context: AveragingContext) {
    this.#context = context
  }

  get wakeAtMs(): number {
    return Math.min(...[...this.#gatherings.values()].map(closesAtMs))
  }

  /** Adds a peer to those who wait for the next group. */
  addReadyPeer(peer: string, frame: Frame<'ready'>): void {
    const { nowMs, emit } = this.#context
    const { tag } = frame
    const peerGatherings = [...this.#gatherings.values()].filter((ready) => ready.has(peer))
    if (peerGatherings.length >= GATHERINGS_PER_PEER_MAX) {
      return emit({ kind: 'drop', reason: 'rate-limited' })
    }

    // Only a modified client reports no examples. Its group would refuse to divide by that.
    const examples = Math.max(1, frame.examples)
    const gathering: Gathering = this.#gatherings.get(tag) ?? new Map()
    gathering.set(peer, { ...frame, peer, examples, waitsUntilMs: nowMs + gatherMs(frame) })
    this.#gatherings.set(tag, gathering)
  }

  removeReadyPeer(peer: string, tag: string): void {
    this.#gatherings.get(tag)?.delete(peer)

    // The peer may have cancelled because we seemed unresponsive. Show that it can use us again.
    this.#context.emit({ kind: 'send', to: peer, frame: { kind: 'coordinatorAlive', tag } })
  }

  /** Groups formed by other coordinators are remembered too, in case this peer has to take over. */
  rememberGroup(group: Group): void {
    this.#lastGroups.set(group.tag, group)
  }

  /** Forms the groups that are complete or out of time. */
  advance(): void {
    for (const [tag, gathering] of this.#gatherings) {
      for (const peer of gathering.keys()) {
        if (!this.#isPresent(peer)) {
          gathering.delete(peer)
        }
      }

      const isComplete = this.#expectedPeers(tag).every((peer) => gathering.has(peer))
      if (gathering.size === 0) {
        this.#gatherings.delete(tag)
      } else if (isComplete || this.#context.nowMs >= closesAtMs(gathering)) {
        this.#closeGathering(tag, gathering)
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

  /** Refuses the vectors that have the wrong length, and forms a group from the others. */
  #closeGathering(tag: string, gathering: Gathering): void {
    const vectorLength = this.#chooseLength(tag, gathering)
    this.#gatherings.delete(tag)

    for (const [peer, ready] of gathering) {
      if (ready.vectorLength !== vectorLength) {
        const frame = { kind: 'wrongLength', tag, ticket: ready.ticket, vectorLength } as const
        this.#context.emit({ kind: 'send', to: peer, frame })
        gathering.delete(peer)
      }
    }

    if (gathering.size > 0) {
      this.#formGroup(tag, vectorLength, [...gathering.values()])
    }
  }

  /**
   * The previous group's length holds until all of its members have left or changed theirs, so that
   * newcomers cannot end a training. Otherwise the most common length wins, and then the earliest.
   */
  #chooseLength(tag: string, gathering: Gathering): number {
    const last = this.#lastGroups.get(tag)
    const keepsLength = (peer: string) =>
      !gathering.has(peer) || gathering.get(peer)!.vectorLength === last?.vectorLength
    if (last !== undefined && this.#expectedPeers(tag).some(keepsLength)) {
      return last.vectorLength
    }

    // If we are new ourselves, we have not seen that group, but can tell who has averaged before.
    const ready = [...gathering.values()]
    const veterans = ready.filter(({ lastRound }) => lastRound > 0)
    const lengths = (veterans.length > 0 ? veterans : ready).map(({ vectorLength }) => vectorLength)
    const countOf = (length: number) => lengths.filter((each) => each === length).length
    return lengths.reduce((best, length) => (countOf(length) > countOf(best) ? length : best))
  }

  #formGroup(tag: string, vectorLength: number, ready: ReadyPeer[]): void {
    const { self, random, emit } = this.#context
    const { baseHash, lastRound } = chooseBase(ready, self)

    // Sorting makes the order independent of who was ready first.
    ready.sort((a, b) => (a.peer < b.peer ? -1 : 1))
    const plan = planRound(orderMembers(ready, lastRound))
    const members = plan.members.map((member) => ({
      peer: member.peer,
      examples: member.examples,
      uplinkKbps: member.uplinkKbps,
      hasBase: member.baseHash === baseHash,
    }))

    const groupId = randomU32(random)
    const round = lastRound + 1
    const group: Group = { ...plan, members, tag, groupId, round, vectorLength, baseHash }
    this.rememberGroup(group)

    for (const { peer, ticket } of ready) {
      emit({ kind: 'send', to: peer, frame: { kind: 'group', ...group, ticket } })
    }
  }

  #isPresent(peer: string): boolean {
    return peer === this.#context.self || this.#context.peers.has(peer)
  }
}

/** The group is formed from whoever is ready when the first peer's wait ends. */
function closesAtMs(gathering: Gathering): number {
  return Math.min(...[...gathering.values()].map(({ waitsUntilMs }) => waitsUntilMs))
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
