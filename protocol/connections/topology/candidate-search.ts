// Finds a peer to link to in a mesh, and asks for more peers to choose from if necessary. Each link
// fills a *slot*, which is for a nearby peer, a random one, or a *supernode* (`super`), a peer that
// serves the whole mesh. In a small mesh, whose shape is `complete`, everyone links to everyone.
//
// Candidates are the members of hidden rooms called *groups*. We always know the members of our
// home group. To find a random peer we first join a temporary group, and wait for its member list
// (its *roster*). While the edge is unreachable, we ask our neighbours to introduce theirs instead.

import { NEVER } from '../../core/base/units.ts'
import { ANSWER_WAIT_MS } from '../limits.ts'
import type { Candidates, Vacancy } from './candidates.ts'
import type { Introductions } from './introductions.ts'
import type { Candidate } from './occupant.ts'
import type { Slots } from './slots.ts'
import { TemporaryGroup } from './temporary-group.ts'
import type { OverlayMember, Slot, TopologyEffect } from './types.ts'

export class CandidateSearch {
  readonly #slots: Slots
  readonly #candidates: Candidates
  readonly #introductions: Introductions
  readonly #emit: (effect: TopologyEffect) => void
  readonly #temporary = new TemporaryGroup()
  #isEdgeOffline = false
  #mayRequestIntroductionsAtMs = 0

  constructor(
    slots: Slots,
    candidates: Candidates,
    introductions: Introductions,
    emit: (effect: TopologyEffect) => void,
  ) {
    this.#slots = slots
    this.#candidates = candidates
    this.#introductions = introductions
    this.#emit = emit
  }

  get isEdgeOffline(): boolean {
    return this.#isEdgeOffline
  }

  setEdgeOffline(isOffline: boolean): void {
    this.#isEdgeOffline = isOffline
  }

  setTemporaryRoster(members: readonly OverlayMember[]): void {
    this.#temporary.setRoster(members)
  }

  /**
   * Called before each periodic review of our links (a *round*). We join the temporary group at
   * most once per round, because each join costs a request to the edge.
   */
  allowNextJoin(): void {
    this.#temporary.onRoundStarted()
  }

  /** True if we have asked to join the temporary group, and its roster may still arrive. */
  awaitsRoster(nowMs: number): boolean {
    return !this.#isEdgeOffline && this.#temporary.awaitsRoster(nowMs)
  }

  wakeAtMs(nowMs: number): number {
    return this.awaitsRoster(nowMs) ? this.#temporary.rosterDeadlineMs : NEVER
  }

  /**
   * Returns undefined if there is no candidate yet. It may then have asked for more, so call it
   * again after the next input. `overlaySize` counts the peers of the whole mesh.
   */
  findOrRequest(vacancy: Vacancy, overlaySize: number, nowMs: number): Candidate | undefined {
    if (this.#isEdgeOffline) {
      return this.#searchIntroduced(vacancy.slot, overlaySize, nowMs)
    }

    if (this.#wantsNearbyPeer(vacancy.slot)) {
      return this.#candidates.pickNearest(vacancy, nowMs)
    }

    this.#joinTemporaryGroupIfUseful(overlaySize, nowMs)
    if (this.awaitsRoster(nowMs)) {
      return undefined
    }

    return this.#candidates.pickRandom(vacancy, this.#temporary.group, nowMs)
  }

  leaveTemporaryGroup(): void {
    if (this.#temporary.isJoined) {
      this.#temporary.leave()
      this.#emit({ kind: 'leaveTemporaryGroup' })
    }
  }

  /** Our first link to a supernode goes to a nearby one, and further links to random ones. */
  #wantsNearbyPeer(slot: Slot): boolean {
    const isFirstSupernode = slot === 'super' && this.#slots.countOpenedByUs('super') === 0
    return slot === 'near' || isFirstSupernode
  }

  /** Joins the temporary group, if it may have candidates that the home group lacks. */
  #joinTemporaryGroupIfUseful(overlaySize: number, nowMs: number): void {
    const { shape, home } = this.#slots
    const isEveryoneInHomeGroup = shape === 'complete' || home.members.length >= overlaySize
    if (isEveryoneInHomeGroup || !this.#temporary.mayJoin) {
      return
    }

    this.#temporary.join(nowMs)
    this.#emit({ kind: 'joinTemporaryGroup' })
  }

  #searchIntroduced(slot: Slot, overlaySize: number, nowMs: number): Candidate | undefined {
    // Introductions do not say who is a supernode, so they fill only the other slots.
    if (slot === 'super') {
      return undefined
    }

    const isAvailable = (member: OverlayMember) => this.#candidates.isAvailable(member, nowMs)
    const candidate = this.#introductions.pick(isAvailable, nowMs)
    if (candidate === undefined) {
      this.#requestIntroductions(overlaySize, nowMs)
    }

    return candidate
  }

  #requestIntroductions(overlaySize: number, nowMs: number): void {
    const { shape, occupants, neighbours } = this.#slots
    const isLinkedToEveryone = shape === 'complete' && occupants.size >= overlaySize - 1
    if (isLinkedToEveryone || nowMs < this.#mayRequestIntroductionsAtMs) {
      return
    }

    this.#mayRequestIntroductionsAtMs = nowMs + ANSWER_WAIT_MS

    for (const { member } of neighbours) {
      this.#emit({ kind: 'send', peer: member.peer, message: { kind: 'requestPeers' } })
    }
  }
}
