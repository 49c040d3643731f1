// Puts our room-wide messages into the room's log, once the outbox (outbox.ts) has marked them as
// due. It decides what each frame may reveal, and limits how many are on their way at once.
//
// An *attempt* to append a message has three steps: we ask our caller to seal (encrypt and sign) a
// frame, it returns that frame, and the edge confirms it. An attempt can be abandoned at any step,
// and then starts again with the current room key.
//
// A message's `route` is `log` if it goes only to the log. It is `copies` if each member was sent a
// *copy* over its link, and `copiesOnly` if the log must also never get the content. The frame for
// a message is one of these:
//
// - a *data frame*, which has the content;
// - a *placeholder*, which only tells members to wait for their copies;
// - a *loss report*, which says that the message can no longer be delivered.
//
// Messages are numbered within a *sequence*, of which there is one for each priority.

import { KIB } from '../../base/units.ts'
import { LINK_TTL_MS } from '../../link/limits.ts'
import { ROOM_PLAINTEXT_BYTES_MAX } from '../key/types.ts'
import { EARLIER_JOIN_SEND_ID } from './handover.ts'
import {
  type DataFrame,
  type LoggedMessage,
  type LossReport,
  RECIPIENT_BYTES_MAX,
  type Recipient,
} from './messages.ts'
import type { OutboxEffect } from './outbox-interface.ts'
import { memberSequence, type OutboxMember } from './outbox-members.ts'
import {
  hasFailedCopy,
  isCopied,
  markLogged,
  membersAwaitingAddressed,
  type OutgoingSequence,
  type RetainedMessage,
} from './outbox-state.ts'

/** Leaves space in a frame for its other fields. */
export const FRAME_DATA_BYTES_MAX = ROOM_PLAINTEXT_BYTES_MAX - 256
/** Limits on the frames that are being sealed or are on their way to the edge. */
const APPENDS_MAX = 64
const APPEND_BYTES_MAX = 128 * KIB
/**
 * Whoever is in the room when a frame is sealed can read it, even if they joined after the message
 * was sent. We tolerate that while the sender's call is pending, or the message is younger than
 * this.
 */
const RESEAL_WITHIN_MS = 90_000

/** After this time, even a link would have given up on the message, so we log no content. */
const EXPIRES_AFTER_MS = LINK_TTL_MS

/** The parts of the outbox that the writer reads, and where its effects go. */
interface Outbox {
  readonly members: ReadonlyMap<string, OutboxMember>
  /** The ids of the sends whose callers are still waiting for an outcome. */
  readonly waitingCallers: { has(sendId: number): boolean }
  emit(effect: OutboxEffect): void
}

interface AppendAttempt {
  readonly message: RetainedMessage
  readonly bytes: number
  /** If true, the outbox counts the message as delivered once the edge confirms the frame. */
  readonly hasData: boolean
  /** True once the frame has been encrypted and handed to the socket. */
  isSealed: boolean
}

export class LogWriter {
  readonly #outbox: Outbox
  /** The frames that are being sealed or are on their way to the edge, by their ids. */
  readonly #attempts = new Map<number, AppendAttempt>()
  #attemptBytes = 0
  #lastAttemptId = 0
  /** True if the room has a member that we have blocked. It could read whatever we log. */
  #hasBlockedMember = false

  constructor(outbox: Outbox) {
    this.#outbox = outbox
  }

  /** Starts an attempt for each message that is due, in order, as far as the limits allow. */
  appendDue(sequence: OutgoingSequence, nowMs: number): void {
    for (const message of sequence.retained.values()) {
      const isFull = this.#attempts.size >= APPENDS_MAX || this.#attemptBytes >= APPEND_BYTES_MAX
      if (message.number > sequence.dueNumber || isFull) {
        return
      }

      if (message.attemptId !== undefined) {
        continue
      }

      if (canShareNextPlaceholder(sequence, message)) {
        // The next message's placeholder covers this one, so we need not keep it any longer.
        sequence.retained.delete(message.number)
      } else {
        this.#startAttempt(sequence, message, nowMs)
      }
    }
  }

  #startAttempt(sequence: OutgoingSequence, message: RetainedMessage, nowMs: number): void {
    // Each frame names the `previous` one in its sequence, so that members can put them in order. A
    // message takes its place in that chain on its first attempt, and keeps it on later ones.
    message.previous ??= sequence.loggedNumber
    markLogged(sequence, message.number)

    const content = this.#chooseContent(message, message.previous, nowMs)
    const hasData = content.data !== undefined
    const bytes = content.data?.length ?? 0

    message.attemptId = ++this.#lastAttemptId
    this.#attempts.set(message.attemptId, { message, bytes, hasData, isSealed: false })
    this.#attemptBytes += bytes

    this.#outbox.emit({
      kind: 'seal',
      attemptId: message.attemptId,
      priorityIndex: message.priorityIndex,
      number: message.number,
      ...content,
      // Copies reach only the present members, and the frame must not reveal more than they do.
      withoutFormerMembers: isCopied(message),
    })
  }

  /** Sends a sealed frame to the edge, unless its attempt has been abandoned. */
  submit(id: number, frame: Uint8Array): void {
    const attempt = this.#attempts.get(id)
    if (attempt !== undefined) {
      attempt.isSealed = true
      this.#outbox.emit({ kind: 'append', attemptId: id, frame })
    }
  }

  /** Returns undefined if the attempt has ended. */
  attempt(id: number): AppendAttempt | undefined {
    return this.#attempts.get(id)
  }

  /** True if the message's frame has been handed to the socket. */
  isOnItsWay({ attemptId }: RetainedMessage): boolean {
    return attemptId !== undefined && this.#attempts.get(attemptId)?.isSealed === true
  }

  endAttempt(message: RetainedMessage): void {
    if (message.attemptId === undefined) {
      return
    }

    this.#attemptBytes -= this.#attempts.get(message.attemptId)?.bytes ?? 0
    this.#attempts.delete(message.attemptId)
    message.attemptId = undefined
  }

  // ---- what a frame contains --------------------------------------------------------------------

  #chooseContent(message: RetainedMessage, previous: number, nowMs: number): LoggedMessage {
    if (this.#mayLogData(message, nowMs)) {
      return dataFrame(message, previous)
    }

    // A placeholder is of use only if it can name all members whose copies are still on their way.
    const awaitingCopy = this.#membersAwaitingCopy(message)
    const canNameAll = awaitingCopy.length * RECIPIENT_BYTES_MAX <= FRAME_DATA_BYTES_MAX
    const canUsePlaceholder = isCopied(message) && canNameAll && !hasFailedCopy(message)

    return canUsePlaceholder
      ? { previous, copiedTo: awaitingCopy.map(recipientName), data: undefined }
      : lossReport(message)
  }

  /** Returns false if the log must not get the message's content. */
  #mayLogData(message: RetainedMessage, nowMs: number): boolean {
    const { sendId, route, sentAtMs } = message

    // A message does not age while its caller is waiting for it.
    const ageMs = this.#outbox.waitingCallers.has(sendId) ? 0 : nowMs - sentAtMs
    if (route === 'copiesOnly' || ageMs >= EXPIRES_AFTER_MS) {
      return false
    }

    // A recent message that was meant for the log may be read by anyone in the room. That does not
    // hold if we have left and joined again since, when the room may even have another password.
    const isFromEarlierJoin = sendId === EARLIER_JOIN_SEND_ID
    const isForAnyone = route === 'log' && !isFromEarlierJoin && ageMs < RESEAL_WITHIN_MS
    return isForAnyone || !this.#hasUnintendedReader(message)
  }

  /** True if the room has a member that we have blocked, or that joined after the message. */
  #hasUnintendedReader({ priorityIndex, number }: RetainedMessage): boolean {
    const joinedLater = (member: OutboxMember) =>
      memberSequence(member, priorityIndex).firstNumber > number
    return this.#hasBlockedMember || [...this.#outbox.members.values()].some(joinedLater)
  }

  /** Returns the members whose links still carry this message or an earlier one. */
  #membersAwaitingCopy({ priorityIndex, number }: RetainedMessage): OutboxMember[] {
    return [...this.#outbox.members.values()].filter((member) => {
      // `pending` has what the link still carries, oldest first. Each entry's `after` is the number
      // of the room-wide message that precedes that entry.
      const [oldest] = memberSequence(member, priorityIndex).pending
      return oldest !== undefined && oldest.after < number
    })
  }

  // ---- starting again ---------------------------------------------------------------------------

  setHasBlocked(hasBlocked: boolean): void {
    this.#hasBlockedMember = hasBlocked
    this.restartUnsealed()
  }

  /**
   * Call this when the log's readers change. A frame that is still waiting for its key could become
   * readable by a member that was not sent a copy, so its content must be decided again.
   */
  restartUnsealed(): void {
    const unsealed = [...this.#attempts.values()].filter(({ isSealed }) => !isSealed)
    if (unsealed.some(({ message }) => isCopied(message))) {
      this.#abandon(unsealed)
    }
  }

  restartAll(): void {
    this.#abandon([...this.#attempts.values()])
  }

  /** The next call of `appendDue` starts these attempts again. */
  #abandon(attempts: readonly AppendAttempt[]): void {
    for (const { message } of attempts) {
      this.endAttempt(message)
    }

    this.#outbox.emit({ kind: 'cancelSeals' })
  }
}

/**
 * Returns true if the message needs no frame of its own. When several messages in a row would each
 * get only a placeholder, the last placeholder makes the members wait for all of their copies.
 */
function canShareNextPlaceholder(
  { retained, dueNumber }: OutgoingSequence,
  message: RetainedMessage,
): boolean {
  const next = retained.get(message.number + 1)
  const isNextPlaceholder = next?.route === 'copiesOnly' && next.number <= dueNumber
  const isFirstAttempt = message.previous === undefined

  const isPlaceholder = message.route === 'copiesOnly' && !hasFailedCopy(message)
  return isPlaceholder && isFirstAttempt && isNextPlaceholder
}

/**
 * The frame must not overtake an earlier message that we sent to one member alone. It therefore
 * tells such a member to wait for its copy, which follows that message on the link.
 */
function dataFrame(message: RetainedMessage, previous: number): DataFrame {
  const copiedTo = membersAwaitingAddressed(message).map(recipientName)
  return { previous, copiedTo, data: message.data }
}

/**
 * A loss report is marked by naming itself as its predecessor. It lists the members that may lack
 * the message, because they would otherwise skip it as newcomers do.
 */
function lossReport({ number, unconfirmed }: RetainedMessage): LossReport {
  const ids = [...unconfirmed.keys()].map(({ id }) => id)
  const copiedTo = ids.slice(0, FRAME_DATA_BYTES_MAX / RECIPIENT_BYTES_MAX)
  return { previous: number, copiedTo, data: undefined }
}

/** An *alias* is a random number that names a member without revealing it to the others. */
function recipientName({ knowsAlias, alias, id }: OutboxMember): Recipient {
  return knowsAlias ? alias : id
}
