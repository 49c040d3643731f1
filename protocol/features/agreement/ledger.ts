// The state of an agreement, and the rules on which proposals it may decide. The edge and every
// peer each have a ledger. A *proposal* is a signed request to set a key (keys.ts lists the
// built-in keys), and *validators* are the members who propose and vote. Decisions are numbered,
// and each proposal says in `seen` which was the newest that its proposer knew.
//
// An agreement belongs to a room, whose members choose their successors, or to a whole network,
// whose members the edge proposes.
//
// *Housekeeping* keys are those that a member sets about itself: `device/…` moves its vote to
// another of its devices, and `withdrawn/…` withdraws one of its proposals.
//
// Only a member's newest few withdrawals are remembered. So that forgetting one does not revive its
// proposal, all proposals that the member made before the oldest remembered one have *expired*.
// Nobody can make the proposals of another member expire.

import { Epoch, foundingEdgeId, listedMembers } from './epoch.ts'
import {
  isHousekeepingKey,
  isRuleKey,
  isValidValue,
  kindOfKey,
  memberInKey,
  needsModerator,
  withdrawalKey,
} from './keys.ts'
import { OPEN_PROPOSALS_MAX, WITHDRAWALS_MAX } from './limits.ts'
import type { SignedProposal } from './types.ts'

/** The newest decision for a key. The value is included only if the rules depend on it. */
export interface LedgerEntry {
  /** The number of that decision. */
  readonly number: number
  readonly value: unknown
}

/** The entry `withdrawn/<member>` has a list of these as its value, oldest first. */
interface Withdrawal {
  readonly key: string
  readonly number: number
}

export interface LedgerEntries {
  get(key: string): LedgerEntry | undefined
  set(key: string, entry: LedgerEntry): unknown
}

/** The reason why the rules do not allow a proposal to be decided. */
export type Objection =
  /** The key, or a validator's device, has changed since the proposer last looked. */
  | 'conflict'
  /** The proposer has seen a decision that this ledger does not have yet. */
  | 'unknown-past'
  /** The proposer has no vote, or is banned. */
  | 'not-a-validator'
  /** The key is reserved for a moderator, the edge or another member. */
  | 'restricted'
  /** The key's built-in rules do not allow the value. */
  | 'invalid'
  | 'withdrawn'
  /** The proposer has withdrawn too many proposals since it made this one. */
  | 'expired'

/** The state from which a ledger continues. A new ledger needs none of it. */
export interface StoredLedger {
  readonly entries?: LedgerEntries
  readonly nextNumber?: number
  readonly epoch?: Epoch
  readonly open?: readonly SignedProposal[]
}

export interface AddResult {
  readonly isAdded: boolean
  /** The proposal that was dropped to keep its proposer within the limit. */
  readonly evicted?: SignedProposal
}

export class Ledger {
  /** The proposal that created the agreement. Its id is the agreement's id. */
  readonly founding: SignedProposal
  /** The id of the key with which the edge signs in this agreement. */
  readonly edgeId: string
  readonly #entries: LedgerEntries
  readonly #open: Map<string, SignedProposal>
  #epoch: Epoch
  #nextNumber: number

  constructor(founding: SignedProposal, stored: StoredLedger = {}) {
    const { entries, nextNumber, epoch, open = [] } = stored

    this.founding = founding
    this.edgeId = foundingEdgeId(founding)
    this.#entries = entries ?? new Map()
    this.#open = new Map(open.map((proposal) => [proposal.id, proposal]))
    this.#epoch = epoch ?? new Epoch(founding)
    this.#nextNumber = nextNumber ?? 1
  }

  /** The current members. */
  get epoch(): Epoch {
    return this.#epoch
  }

  /** The number that the next decision will have. */
  get nextNumber(): number {
    return this.#nextNumber
  }

  /** The number of the newest decision. The founding proposal counts as decision 0. */
  get lastNumber(): number {
    return this.#nextNumber - 1
  }

  /** The proposals that await a decision, keyed by id in order of arrival. */
  get open(): ReadonlyMap<string, SignedProposal> {
    return this.#open
  }

  /** The edge creates a network's agreement itself, and is its only member at first. */
  get isNetworkWide(): boolean {
    return this.founding.proposer === this.edgeId
  }

  isBanned(peerOrUser: string): boolean {
    return this.#decidedValue(`ban/${peerOrUser}`) === true
  }

  /**
   * Returns the one device that may sign a validator's votes on the current decision, or undefined
   * for any other peer. The devices of an identity share its key but not their voting records, so
   * two of them could sign conflicting votes. The answer depends only on earlier decisions, so all
   * devices agree on it without communicating.
   */
  votingDevice(peer: string): string | undefined {
    // The member list names each validator's device, but the validator can move its vote with a
    // `device/…` decision. That move counts if the list's proposer had not seen it yet.
    const move = this.#entries.get(`device/${peer}`)
    const isNewerThanList = move !== undefined && move.number > this.epoch.seen
    if (isNewerThanList && this.epoch.isValidator(peer)) {
      return move.value as string
    }

    return this.epoch.devices.get(peer)
  }

  /** Returns the reason why the proposal may not be decided now, or undefined if it may. */
  findObjection(proposal: SignedProposal): Objection | undefined {
    const { key, value, seen } = proposal
    const withdrawals = this.#withdrawalsOf(proposal.proposer)
    if (withdrawals.some((each) => each.key === withdrawalKey(proposal))) {
      return 'withdrawn'
    }

    if (seen > this.lastNumber) {
      return 'unknown-past'
    }

    if (this.isDecidedAfter(key, seen) || withdrawals.some((each) => each.key === key)) {
      return 'conflict'
    }

    const oldestOfFullList = withdrawals.at(-WITHDRAWALS_MAX)
    if (oldestOfFullList !== undefined && seen < oldestOfFullList.number) {
      return 'expired'
    }

    if (!isValidValue(key, value)) {
      return 'invalid'
    }

    return this.#findObjectionToProposer(proposal)
  }

  /** Returns the reason why this proposer may not make this change, or undefined if it may. */
  #findObjectionToProposer(proposal: SignedProposal): Objection | undefined {
    const { proposer, key } = proposal

    const isAboutOtherMember = isHousekeepingKey(key) && memberInKey(key) !== proposer
    if (isAboutOtherMember) {
      return 'restricted'
    }

    if (key === 'members' && this.#movesVotes(proposal)) {
      return 'conflict'
    }

    // A network's lists come from the edge, which need not be a validator.
    if (key === 'members' && this.isNetworkWide) {
      return this.#isAllowedNetworkList(proposal) ? undefined : 'restricted'
    }

    if (!this.epoch.isValidator(proposer) || this.isBanned(proposer)) {
      return 'not-a-validator'
    }

    return needsModerator(key) && !this.#mayModerate(proposer) ? 'restricted' : undefined
  }

  /**
   * Adds an open proposal, unless we have it already or the rules forbid it. If the proposer is
   * then over its limit, it loses its oldest proposal, unless that is being voted on.
   */
  add(proposal: SignedProposal, idBeingVotedOn?: string): AddResult {
    if (this.#open.has(proposal.id) || this.findObjection(proposal) !== undefined) {
      return { isAdded: false }
    }

    this.#open.set(proposal.id, proposal)

    const evicted = this.#findSurplus(proposal, idBeingVotedOn)
    if (evicted === undefined) {
      return { isAdded: true }
    }

    // Age goes by the proposer's clock, so the oldest may be the one that we have just added.
    this.#open.delete(evicted.id)
    return { isAdded: evicted !== proposal, evicted }
  }

  /** Returns the proposal to drop, if `added` has taken its proposer over the limit. */
  #findSurplus(added: SignedProposal, idBeingVotedOn?: string): SignedProposal | undefined {
    // With so few proposals in total, no proposer can be over its limit.
    if (this.#open.size <= OPEN_PROPOSALS_MAX) {
      return undefined
    }

    // Housekeeping is counted separately, so that a withdrawal does not evict a live proposal.
    const byProposer = [...this.#open.values()].filter(
      ({ proposer, key }) =>
        proposer === added.proposer && isHousekeepingKey(key) === isHousekeepingKey(added.key),
    )
    if (byProposer.length <= OPEN_PROPOSALS_MAX) {
      return undefined
    }

    const [oldest] = byProposer
      .filter(({ id }) => id !== idBeingVotedOn)
      .sort((a, b) => a.timeMs - b.timeMs)
    return oldest
  }

  /**
   * Applies a decision, and returns the number of the earlier one that it replaces, if any. Only a
   * snapshot leaves out numbers. Call `closeForbidden` once all decisions have been applied.
   */
  append(proposal: SignedProposal, number = this.#nextNumber): number | undefined {
    const { id, key } = proposal
    this.#nextNumber = number + 1
    this.#open.delete(id)

    if (kindOfKey(key) === 'withdrawn') {
      return this.#addWithdrawal(proposal.proposer, { key, number })
    }

    // We keep only the values that our own rules read, such as bans and roles.
    const previous = this.#entries.get(key)
    this.#entries.set(key, { number, value: isRuleKey(key) ? proposal.value : undefined })

    // Earlier lists of members stay, because they show who was entitled to vote on later ones.
    if (key === 'members') {
      this.#epoch = new Epoch(proposal)
      return undefined
    }

    return previous?.number
  }

  /** Returns the number of the withdrawal that is forgotten to make room, if any. */
  #addWithdrawal(member: string, withdrawal: Withdrawal): number | undefined {
    const withdrawals = [...this.#withdrawalsOf(member), withdrawal]
    const forgotten = withdrawals.length > WITHDRAWALS_MAX ? withdrawals.shift() : undefined
    this.#entries.set(`withdrawn/${member}`, { number: withdrawal.number, value: withdrawals })

    return forgotten?.number
  }

  #withdrawalsOf(member: string): readonly Withdrawal[] {
    return (this.#decidedValue(`withdrawn/${member}`) ?? []) as Withdrawal[]
  }

  /** Returns a ledger on which to try out decisions. It is valid until this one changes. */
  fork(): Ledger {
    const changes = new Map<string, LedgerEntry>()
    const entries: LedgerEntries = {
      get: (key) => changes.get(key) ?? this.#entries.get(key),
      set: (key, entry) => changes.set(key, entry),
    }

    return new Ledger(this.founding, { entries, nextNumber: this.#nextNumber, epoch: this.#epoch })
  }

  /** Closes the open proposals that the rules now forbid, and returns them. */
  closeForbidden(): readonly SignedProposal[] {
    const forbidden = [...this.#open.values()].filter(
      (other) => this.findObjection(other) !== undefined,
    )
    for (const { id } of forbidden) {
      this.#open.delete(id)
    }

    return forbidden
  }

  #decidedValue(key: string): unknown {
    return this.#entries.get(key)?.value
  }

  isDecidedAfter(key: string, seen: number): boolean {
    const decidedAt = this.#entries.get(key)?.number ?? 0
    return decidedAt > seen
  }

  /** While the agreement has no owner, every validator may moderate. */
  #mayModerate(peer: string): boolean {
    const owner = this.#decidedValue('owner')
    return owner == null || owner === peer || this.#decidedValue(`role/${peer}`) === 'moderator'
  }

  /**
   * Returns true if a proposed member list would move the vote of a current validator to another
   * device, which only that validator may do.
   *
   * The list may also differ because the validator moved its vote after the list was proposed. That
   * does not count, and the move overrides the list. Otherwise one member could veto every list by
   * moving its vote.
   */
  #movesVotes(list: SignedProposal): boolean {
    for (const [peer, device] of new Epoch(list).devices) {
      const current = this.votingDevice(peer)
      const isMoved = current !== undefined && current !== device

      if (isMoved && !this.isDecidedAfter(`device/${peer}`, list.seen)) {
        return true
      }
    }

    return false
  }

  /**
   * Only the edge proposes a network's members. So that it cannot take over the vote at once, a
   * list may not single out some members as validators, and may add and remove only a few.
   */
  #isAllowedNetworkList(list: SignedProposal): boolean {
    const namesValidators = (list.validators ?? []).length > 0
    if (list.proposer !== this.edgeId || namesValidators) {
      return false
    }

    // The first decision replaces the edge with the first real members, however many they are.
    if (this.lastNumber === 0) {
      return true
    }

    const current = this.epoch.members
    const next = listedMembers(list)
    const staying = next.filter((peer) => this.epoch.isMember(peer)).length
    const removed = current.length - staying
    const added = next.length - staying

    return removed + added <= memberChangesMax(current.length)
  }
}

/** Returns how many members one decision may add to or remove from a network-wide agreement. */
export const memberChangesMax = (members: number): number => Math.max(1, Math.floor(members / 10))
