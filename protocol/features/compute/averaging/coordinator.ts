// Forms groups from the peers that are ready to average. Any peer can be asked to coordinate, even
// one that is not averaging itself.
//
// A *tag* identifies the vector that a group averages round after round. The *base* is the previous
// average, to which each round adds the mean change.

import { BoundedMap } from '../../../core/base/containers/bounded-map.ts'
import { randomU32 } from '../../../core/base/machine-interface.ts'
import { type Frame, NO_BASE_HASH } from '../frames.ts'
import { normMaxOf } from './divergence.ts'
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

/** What a peer has said about its base, in `ready` or in `baseOffer`. */
type Holder = Pick<ReadyPeer, 'peer' | 'baseHash' | 'lastRound' | 'sharedRounds' | 'vectorLength'>

/** The preparation of the next group of one tag. */
interface Gathering {
  readonly ready: Map<string, ReadyPeer & { readonly waitsUntilMs: number }>
  /** Holders that will not be members. They count only if none of the ready peers has a base. */
  readonly offers: Map<string, Holder>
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
    return Math.min(...[...this.#gatherings.values()].map(closesAtMs))
  }

  /** Adds a peer to those who wait for the next group. */
  addReadyPeer(peer: string, frame: Frame<'ready'>): void {
    const { nowMs, emit } = this.#context
    const { tag } = frame
    const peerGatherings = [...this.#gatherings.values()].filter(({ ready }) => ready.has(peer))
    if (peerGatherings.length >= GATHERINGS_PER_PEER_MAX) {
      return emit({ kind: 'drop', reason: 'rate-limited' })
    }

    // Only a modified client reports no examples. Its group would refuse to divide by that.
    const examples = Math.max(1, frame.examples)
    const { ready } = this.#gatherings.get(tag) ?? this.#openGathering(frame)
    ready.set(peer, { ...frame, peer, examples, waitsUntilMs: nowMs + gatherMs(frame) })
  }

  #openGathering({ tag, isExact, baseHash }: Frame<'ready'>): Gathering {
    const { self, peers, emit } = this.#context
    const gathering: Gathering = { ready: new Map(), offers: new Map() }
    this.#gatherings.set(tag, gathering)

    // The peers that have trained so far may pause for longer than a newcomer waits.
    if (!isExact && baseHash === NO_BASE_HASH) {
      for (const to of [self, ...peers]) {
        emit({ kind: 'send', to, frame: { kind: 'baseQuery', tag } })
      }
    }

    return gathering
  }

  addOffer(peer: string, frame: Frame<'baseOffer'>): void {
    this.#gatherings.get(frame.tag)?.offers.set(peer, { ...frame, peer })
  }

  removeReadyPeer(peer: string, tag: string): void {
    this.#gatherings.get(tag)?.ready.delete(peer)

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
      const { ready, offers } = gathering
      for (const peer of [...ready.keys(), ...offers.keys()]) {
        if (!this.#isPresent(peer)) {
          ready.delete(peer)
          offers.delete(peer)
        }
      }

      const isComplete = this.#expectedPeers(tag).every((peer) => ready.has(peer))
      if (ready.size === 0) {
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

  /** Refuses the vectors that have the wrong length or have diverged, and groups the others. */
  #closeGathering(tag: string, gathering: Gathering): void {
    const vectorLength = this.#chooseLength(tag, gathering)
    this.#gatherings.delete(tag)

    for (const [peer, ready] of gathering.ready) {
      if (ready.vectorLength !== vectorLength) {
        const frame = { kind: 'wrongLength', tag, ticket: ready.ticket, vectorLength } as const
        this.#context.emit({ kind: 'send', to: peer, frame })
        gathering.ready.delete(peer)
      }
    }

    this.#refuseDiverged(tag, vectorLength, gathering)

    if (gathering.ready.size > 0) {
      this.#formGroup(tag, vectorLength, gathering)
    }
  }

  #refuseDiverged(tag: string, vectorLength: number, gathering: Gathering): void {
    // Once there is a base, the vector of a newcomer does not count, however large it is.
    const isFirstRound = findHolders(gathering, vectorLength).length === 0
    const contributors = [...gathering.ready.values()].filter(
      ({ baseHash }) => isFirstRound || baseHash !== NO_BASE_HASH,
    )

    for (const contributor of contributors) {
      const { peer, ticket, norm, baseHash } = contributor
      const normMax = normMaxOf(contributor, contributors)
      if (norm <= normMax) {
        continue
      }

      const frame = { kind: 'diverged', tag, ticket, normMax } as const
      this.#context.emit({ kind: 'send', to: peer, frame })
      gathering.ready.delete(peer)

      // Its base is still sound, and may be the only one for the newcomers.
      if (baseHash !== NO_BASE_HASH) {
        gathering.offers.set(peer, contributor)
      }
    }
  }

  /**
   * The previous group's length holds until all of its members have left or changed theirs, so that
   * newcomers cannot end a training. Otherwise the most common length wins, and then the earliest.
   */
  #chooseLength(tag: string, gathering: Gathering): number {
    const last = this.#lastGroups.get(tag)
    const keepsLength = (peer: string) =>
      !gathering.ready.has(peer) || gathering.ready.get(peer)!.vectorLength === last?.vectorLength
    if (last !== undefined && this.#expectedPeers(tag).some(keepsLength)) {
      return last.vectorLength
    }

    // If we are new ourselves, we have not seen that group, but can tell who has averaged before.
    const ready = [...gathering.ready.values()]
    const veterans = ready.filter(({ lastRound }) => lastRound > 0)
    const lengths = (veterans.length > 0 ? veterans : ready).map(({ vectorLength }) => vectorLength)
    const countOf = (length: number) => lengths.filter((each) => each === length).length
    return lengths.reduce((best, length) => (countOf(length) > countOf(best) ? length : best))
  }

  #formGroup(tag: string, vectorLength: number, gathering: Gathering): void {
    const { self, random, emit } = this.#context
    const ready = [...gathering.ready.values()]

    const holders = chooseBase(findHolders(gathering, vectorLength), self)
    const { baseHash = NO_BASE_HASH, sharedRounds = 0 } = holders[0] ?? {}
    const lastRound = median((holders.length > 0 ? holders : ready).map((peer) => peer.lastRound))

    // Sorting makes the order independent of who was ready first.
    ready.sort((a, b) => (a.peer < b.peer ? -1 : 1))
    const plan = planRound(orderMembers(ready, lastRound))
    const members = plan.members.map((member) => ({
      peer: member.peer,
      examples: member.examples,
      uplinkKbps: member.uplinkKbps,
    }))

    const group: Group = {
      ...plan,
      members,
      tag,
      groupId: randomU32(random),
      round: lastRound + 1,
      vectorLength,
      baseHash,
      holders: holders.map(({ peer }) => peer),
      sharedRounds: sharedRounds + (members.length > 1 ? 1 : 0),
    }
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
function closesAtMs({ ready }: Gathering): number {
  return Math.min(...[...ready.values()].map(({ waitsUntilMs }) => waitsUntilMs))
}

function findHolders({ ready, offers }: Gathering, vectorLength: number): Holder[] {
  const members = [...ready.values()].filter(({ baseHash }) => baseHash !== NO_BASE_HASH)

  return members.length > 0
    ? members
    : [...offers.values()].filter((offer) => offer.vectorLength === vectorLength)
}

/**
 * Returns the holders of the base with which the group goes on. That is one with the most shared
 * rounds, so that a newcomer who has trained alone cannot outvote a group whose members return one
 * by one. Of those, the most common wins. If none has more than a third, we prefer our own.
 */
function chooseBase(allHolders: readonly Holder[], self: string): Holder[] {
  const mostRounds = Math.max(...allHolders.map(({ sharedRounds }) => sharedRounds))
  const holders = allHolders.filter(({ sharedRounds }) => sharedRounds === mostRounds)

  const camps = [...Map.groupBy(holders, ({ baseHash }) => baseHash).values()]
  const [best = []] = camps.sort((a, b) => b.length - a.length || b[0]!.lastRound - a[0]!.lastRound)
  const ours = camps.find((camp) => camp.some(({ peer }) => peer === self))

  const isWidelyShared = 3 * best.length > holders.length
  return isWidelyShared ? best : (ours ?? best)
}
