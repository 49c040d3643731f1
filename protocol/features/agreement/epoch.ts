// Says who takes part in an agreement. Two kinds of proposal list the members: `founding`, which
// creates the agreement, and `members`. Each list begins an *epoch*, which lasts until the next
// list is decided. *Validators* are the members who propose and vote.

import type { SignedProposal } from './types.ts'

/** A `founding` or `members` proposal. The decoder has checked that its value is a list of ids. */
type MemberListProposal = Pick<SignedProposal, 'key' | 'value'>

/** A founding proposal lists the id with which the edge signs, followed by the first members. */
export function foundingValue(edgeId: string, members: readonly string[]): string[] {
  return [edgeId, ...members]
}

export function foundingEdgeId({ value }: MemberListProposal): string {
  const [edgeId] = value as [string, ...string[]]
  return edgeId
}

export function listedMembers({ key, value }: MemberListProposal): readonly string[] {
  const ids = value as string[]
  return key === 'founding' ? ids.slice(1) : ids
}

/**
 * A member votes from one device at a time. This name stands for the device that generated the
 * member's identity, which holds the vote if the member list names no device for it. It is 16 zero
 * bytes in base64url.
 */
export const ORIGINAL_DEVICE = 'A'.repeat(22)

export class Epoch {
  /** The id of the proposal that began the epoch. */
  readonly id: string
  /** Sorted by peer id. */
  readonly members: readonly string[]
  /**
   * The members who propose and vote, sorted by peer id. The other members can only append changes
   * to the DAGs that are built on this agreement (see protocol/features/dag).
   */
  readonly validators: readonly string[]
  /** False if the list names no validators, so that every member is one. */
  readonly namesValidators: boolean
  /** The number of the newest decision that the proposer of the member list had seen. */
  readonly seen: number
  /** Maps each validator to the device that held its vote after the decision `seen`. */
  readonly devices: ReadonlyMap<string, string>
  readonly #members: ReadonlySet<string>

  constructor(list: SignedProposal) {
    const { validators = [], devices = [] } = list

    this.id = list.id
    this.seen = list.seen
    this.members = [...listedMembers(list)]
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
