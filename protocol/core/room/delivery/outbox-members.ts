// What an outbox (outbox.ts) knows about each member: which messages are on their way over the link
// to it, and which it has answered.
//
// A room-wide message reaches a member either as a *copy* over its link, or through the room's
// *log*, which the edge forwards to everyone. An *addressed* message is for one member, and always
// takes its link. A message on a link is *pending* until the member answers it or the link fails.
//
// The messages of each priority form a *sequence*, which is identified by its index. A `…Number`
// counts the room-wide messages of one sequence, and a `…Serial` counts everything that the outbox
// has sent over any link.

/** A message in the queue of one member's link. We get it back when it is no longer pending. */
export interface LinkMessage {
  readonly member: string
  /** Identifies the call that sent the message. */
  readonly sendId: number
  readonly priorityIndex: number
  readonly isRoomWide: boolean
  /** The number of the last room-wide message sent before this message. */
  readonly after: number
  readonly serial: number
  readonly bytes: number
}

/** The state of one member for one sequence. */
interface MemberSequence {
  /** The first room-wide message that is meant for the member. */
  readonly firstNumber: number
  /** The last room-wide message of which the member was sent a copy. */
  copiedNumber: number
  /** The last addressed message that the member was sent. */
  addressedSerial: number
  /** The last message that the member has answered. No earlier one can still arrive. */
  answeredSerial: number
  /** Oldest first. */
  readonly pending: Set<LinkMessage>
}

export interface OutboxMember {
  readonly id: string
  /** Differs each time that the member's application joins the room. */
  readonly membershipId: string
  /**
   * The log can overtake a link, so a frame in the log may tell a member to wait for its copy. All
   * members read the log, so the frame names it by this random value, which only we two know.
   */
  readonly alias: number
  readonly sequences: readonly MemberSequence[]
  /** True once the member has acknowledged an addressed message, which carries its alias. */
  knowsAlias: boolean
  /** The total size of the pending messages of all sequences. */
  pendingBytes: number
}

/** `firstNumbers` has the first message that is meant for the member, for each sequence. */
export function createMember(
  id: string,
  membershipId: string,
  alias: number,
  firstNumbers: readonly number[],
): OutboxMember {
  const sequences = firstNumbers.map((firstNumber) => ({
    firstNumber,
    copiedNumber: 0,
    addressedSerial: 0,
    answeredSerial: 0,
    pending: new Set<LinkMessage>(),
  }))

  return { id, membershipId, alias, sequences, knowsAlias: false, pendingBytes: 0 }
}

export function memberSequence(member: OutboxMember, index: number): MemberSequence {
  return member.sequences[index] as MemberSequence
}

export function addPending(member: OutboxMember, message: LinkMessage): void {
  memberSequence(member, message.priorityIndex).pending.add(message)
  member.pendingBytes += message.bytes
}

/** Returns false if the message was not pending, as when the member has rejoined since. */
export function removePending(member: OutboxMember, message: LinkMessage): boolean {
  const wasPending = memberSequence(member, message.priorityIndex).pending.delete(message)
  if (wasPending) {
    member.pendingBytes -= message.bytes
  }

  return wasPending
}

/** A link preserves order, so every earlier message has either arrived or never will. */
export function markAnswered(member: OutboxMember, { priorityIndex, serial }: LinkMessage): void {
  const state = memberSequence(member, priorityIndex)
  state.answeredSerial = Math.max(state.answeredSerial, serial)
}

/** Returns the members to which an addressed message is on its way, with its serial number. */
export function pendingAddressedSerials(
  members: readonly OutboxMember[],
  priorityIndex: number,
): Map<OutboxMember, number> {
  const serials = new Map<OutboxMember, number>()

  for (const member of members) {
    const { addressedSerial, answeredSerial } = memberSequence(member, priorityIndex)
    if (addressedSerial > answeredSerial) {
      serials.set(member, addressedSerial)
    }
  }

  return serials
}
