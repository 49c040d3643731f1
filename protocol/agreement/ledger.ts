// Tracks an agreement's decisions and open proposals, and enforces the rules on who may propose
// what. The edge and every peer each have a ledger. A *proposal* is a signed request to set a key,
// and *validators* are the members who propose and vote. Decisions are numbered, and each proposal
// says in `seen` which was the newest that its proposer knew. The *founding* proposal starts the
// agreement. Its value lists the id of the edge, and then the first members.
//
// Two kinds of decision are housekeeping. Only the member named in the key may propose them, and
// all members approve them automatically.
// - `device/<member>` moves the member's vote to another of its devices, starting with the next
//   decision.
// - `withdrawn/<member>/<proposal>` closes one of the member's proposals for good.

import { isPeerId } from '../core/identity/peer-id.ts'
import { OPEN_PROPOSALS_MAX } from './limits.ts'
import type { SignedProposal } from './types.ts'

/**
 * A member votes from one device at a time. This name stands for the device that generated the
 * member's identity, which holds the vote if the member list names no device for it. It is 16 zero
 * bytes in base64url.
 */
export const ORIGINAL_DEVICE = 'A'.repeat(22)

/** A period with a fixed set of members, which lasts from one `members` decision to the next. */
export class Epoch {
  /** The id of the proposal that began the epoch. */
  readonly id: string
  /** Sorted by peer id. */
  readonly members: readonly string[]
  /**
   * The members who propose and vote, sorted by peer id. The other members can only append changes
   * to the DAGs that are built on this agreement (see protocol/dag).
   */
  readonly validators: readonly string[]
  /** False if the list names no validators, so that every member is one. */
  readonly namesValidators: boolean
  /** The newest decision that the proposer of the member list had seen. */
  readonly seen: number
  /** Maps each validator to the device that held its vote after the decision `seen`. */
  readonly devices: ReadonlyMap<string, string>
  readonly #members: ReadonlySet<string>

  constructor({ id, key, value, validators = [], devices = [], seen }: SignedProposal) {
    this.id = id
    this.seen = seen
    // A founding list begins with the id of the edge.
    this.members = (value as string[]).slice(key === 'founding' ? 1 : 0)
    this.#members = new Set(this.members)
    this.namesValidators = validators.length > 0
    this.validators = this.namesValidators ? validators : this.members
    this.devices = new Map(
      this.validators.map((peer, index) => [peer, devices[index] ?? ORIGINAL_DEVICE]),
    )
  }

  isMember(peer: string): boolean {
    return this.#members.has(peer)
  }

  isValidator(peer: string): boolean {
    return this.devices.has(peer)
  }

  /** The number of votes that a quorum needs, which is just over two thirds of the validators. */
  get quorum(): number {
    return Math.floor((2 * this.validators.length) / 3) + 1
  }
}

/** Returns true if the ledger's own rules read this key's value. */
export const isRuleKey = (key: string): boolean =>
  key === 'owner' || key.startsWith('ban/') || key.startsWith('role/') || isHousekeepingKey(key)

export const isHousekeepingKey = (key: string): boolean =>
  key.startsWith('device/') || key.startsWith('withdrawn/')

export const withdrawalKey = ({ proposer, id }: SignedProposal): string =>
  `withdrawn/${proposer}/${id}`

/** The newest decision for a key. The value is included only if the rules depend on it. */
export interface LedgerEntry {
  readonly number: number
  readonly value: unknown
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

/** The state from which a ledger continues. A new ledger needs none of it. */
export interface StoredLedger {
  readonly entries?: LedgerEntries
  readonly number?: number
  readonly epoch?: Epoch
  readonly open?: readonly SignedProposal[]
}

export interface AddResult {
  readonly isAdded: boolean
  /** The proposal that was dropped to keep its proposer within the limit. */
  readonly evicted?: SignedProposal
}

export class Ledger {
  readonly founding: SignedProposal
  /** The id of the key with which the edge signs in this agreement. */
  readonly edge: string
  readonly #entries: LedgerEntries
  readonly #open: Map<string, SignedProposal>
  #epoch: Epoch
  #number: number

  constructor(founding: SignedProposal, { entries, number, epoch, open = [] }: StoredLedger = {}) {
    this.founding = founding
    this.edge = (founding.value as string[])[0] as string
    this.#entries = entries ?? new Map()
    this.#open = new Map(open.map((proposal) => [proposal.id, proposal]))
    this.#epoch = epoch ?? new Epoch(founding)
    this.#number = number ?? 1
  }

  /** The current members. */
  get epoch(): Epoch {
    return this.#epoch
  }

  /** The number of the decision in progress. The founding proposal is decision 0. */
  get number(): number {
    return this.#number
  }

  /** The proposals that await a decision, keyed by id in order of arrival. */
  get open(): ReadonlyMap<string, SignedProposal> {
    return this.#open
  }

  /**
   * True for a network-wide agreement. The edge founds such an agreement and proposes its members.
   */
  get isNetworkWide(): boolean {
    return this.founding.proposer === this.edge
  }

  /**
   * True until a network's ledger has a member list. During that time the edge is the only signer,
   * and may certify a *checkpoint*: the newest decision for each key, followed by the current
   * member list. With a checkpoint, a new peer does not have to download all earlier member lists.
   */
  get takesCheckpoint(): boolean {
    return this.isNetworkWide && this.epoch.id === this.founding.id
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
    // The member list names a device. A move that the list's proposer had not seen overrides it.
    const move = this.#entries.get(`device/${peer}`)
    const isNewerThanList = move !== undefined && move.number > this.epoch.seen
    if (isNewerThanList && this.epoch.isValidator(peer)) {
      return move.value as string
    }

    return this.epoch.devices.get(peer)
  }

  /** Returns the reason why the proposal may not be decided now, or undefined if it may. */
  objection(proposal: SignedProposal): Objection | undefined {
    const { proposer, key, value, seen } = proposal
    if (this.#entries.get(withdrawalKey(proposal)) !== undefined) {
      return 'withdrawn'
    }

    if (seen >= this.number) {
      return 'unknown-past'
    }

    if (this.#isDecidedAfter(key, seen)) {
      return 'conflict'
    }

    if (!isValidValue(key, value)) {
      return 'invalid'
    }

    const isAboutOtherMember = isHousekeepingKey(key) && key.split('/')[1] !== proposer
    if (isAboutOtherMember) {
      return 'restricted'
    }

    if (key === 'members' && this.#movesVotes(proposal)) {
      return 'conflict'
    }

    // The edge chooses a network's members, but may replace only a few with each decision.
    if (this.isNetworkWide && key === 'members') {
      const isAllowed = proposer === this.edge && this.#isSmallChange(value as string[])
      return isAllowed ? undefined : 'restricted'
    }

    if (!this.epoch.isValidator(proposer) || this.isBanned(proposer)) {
      return 'not-a-validator'
    }

    const needsModerator = key === 'members' || key.startsWith('ban/') || key.startsWith('role/')
    return needsModerator && !this.#mayModerate(proposer) ? 'restricted' : undefined
  }

  /**
   * Adds an open proposal, unless we have it already or the rules forbid it. If the proposer is
   * then over its limit, it loses its oldest proposal, but never the one with `protectedId`.
   */
  add(proposal: SignedProposal, protectedId?: string): AddResult {
    if (this.#open.has(proposal.id) || this.objection(proposal) !== undefined) {
      return { isAdded: false }
    }

    this.#open.set(proposal.id, proposal)

    // With so few proposals in total, no proposer can be over its limit.
    if (this.#open.size <= OPEN_PROPOSALS_MAX) {
      return { isAdded: true }
    }

    // Housekeeping is counted separately, so that a withdrawal does not evict a live proposal.
    const byProposer = [...this.#open.values()].filter(
      ({ proposer, key }) =>
        proposer === proposal.proposer &&
        isHousekeepingKey(key) === isHousekeepingKey(proposal.key),
    )
    if (byProposer.length <= OPEN_PROPOSALS_MAX) {
      return { isAdded: true }
    }

    const [oldest = proposal] = byProposer
      .filter(({ id }) => id !== protectedId)
      .sort((a, b) => a.timeMs - b.timeMs)
    this.#open.delete(oldest.id)

    return { isAdded: oldest !== proposal, evicted: oldest }
  }

  /** Moves on to a later decision, because a checkpoint has left out those in between. */
  skipTo(number: number): void {
    this.#number = number
  }

  /**
   * Makes the proposal the next decision. Returns the other open proposals that the rules now
   * forbid.
   */
  append(proposal: SignedProposal): readonly SignedProposal[] {
    const number = this.#number++
    const value = isRuleKey(proposal.key) ? proposal.value : undefined
    this.#entries.set(proposal.key, { number, value })

    if (proposal.key === 'members') {
      this.#epoch = new Epoch(proposal)
    }

    this.#open.delete(proposal.id)

    const forbidden = [...this.#open.values()].filter(
      (other) => this.objection(other) !== undefined,
    )
    for (const { id } of forbidden) {
      this.#open.delete(id)
    }

    return forbidden
  }

  #decidedValue(key: string): unknown {
    return this.#entries.get(key)?.value
  }

  #isDecidedAfter(key: string, number: number): boolean {
    return (this.#entries.get(key)?.number ?? 0) > number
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

      if (isMoved && !this.#isDecidedAfter(`device/${peer}`, list.seen)) {
        return true
      }
    }

    return false
  }

  /**
   * Returns true if the list adds and removes few enough members. The first list is exempt, because
   * until then the edge is the only member.
   */
  #isSmallChange(next: readonly string[]): boolean {
    const { members } = this.epoch
    const staying = next.filter((peer) => this.epoch.isValidator(peer)).length
    const removed = members.length - staying
    const added = next.length - staying

    const isFirstList = this.number === 1
    return isFirstList || removed + added <= memberChangesMax(members.length)
  }
}

/** Returns how many members one decision may add to or remove from a network-wide agreement. */
export const memberChangesMax = (members: number): number => Math.max(1, Math.floor(members / 10))

/** Matches 16 bytes in canonical base64url. */
const DEVICE_NAME = /^[\w-]{21}[AQgw]$/

/** Checks the value of a key that has built-in rules. */
function isValidValue(key: string, value: unknown): boolean {
  if (key === 'owner') {
    return value === null || isPeerId(value as string)
  }

  if (key.startsWith('ban/')) {
    return typeof value === 'boolean'
  }

  if (key.startsWith('role/')) {
    const peer = key.slice('role/'.length)
    return isPeerId(peer) && (value === null || typeof value === 'string')
  }

  if (key.startsWith('device/')) {
    return key.split('/').length === 2 && typeof value === 'string' && DEVICE_NAME.test(value)
  }

  if (key.startsWith('withdrawn/')) {
    return value === null
  }

  // An agreement cannot be founded again. Any other key may have any value.
  return key !== 'founding'
}
