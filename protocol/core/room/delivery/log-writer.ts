// Puts our room-wide messages into the room's log, once the outbox (outbox.ts) has marked them as
// due. It decides what each frame may reveal, and limits how many are on their way at once.
//
// An *attempt* to append a message has three steps: we ask the host to *seal* (encrypt and sign) a
// frame, the host returns that frame, and the edge confirms it. An attempt can be abandoned at any
// step, and then starts again with the current room key.
//
// A message may also have been sent as *copies* over the members' links. Its frame can then be a
// *placeholder* without content, which only tells those members to wait for their copies.
// A *bulky* message never gets more than that, because it is large or a link is backlogged.
//
// Each priority is a *stream*, whose messages are numbered consecutively.

import { KIB } from '../../base/units.ts'
import { LINK_TTL_MS } from '../../link/limits.ts'
import { ROOM_PLAINTEXT_BYTES_MAX } from '../key/types.ts'
import { type LoggedMessage, RECIPIENT_BYTES_MAX, type Recipient } from './messages.ts'
import type { OutboxEffect } from './outbox-interface.ts'
import {
  type AppendAttempt,
  HANDED_OVER_TOKEN,
  hasFailedCopy,
  memberStream,
  type OutboxMember,
  type OutgoingStream,
  type RetainedMessage,
  remainingAddressees,
} from './outbox-state.ts'

/** Leaves space in a frame for its other fields. */
export const FRAME_DATA_BYTES_MAX = ROOM_PLAINTEXT_BYTES_MAX - 256
/** Limits on the frames that are being sealed or are on their way to the edge. */
const APPENDS_MAX = 64
const APPEND_BYTES_MAX = 128 * KIB
/**
 * A frame can be read by whoever is in the room when it is sealed, so a message that is sealed late
 * could reach members that joined after it was sent. Once its caller has stopped waiting, we accept
 * that only for messages younger than this.
 */
const RESEAL_WITHIN_MS = 90_000

/** The parts of the outbox that the writer reads, and where its effects go. */
interface Outbox {
  readonly members: ReadonlyMap<string, OutboxMember>
  /** The tokens of the sends whose callers are still waiting for an outcome. */
  readonly waitingCallers: { has(token: number): boolean }
  emit(effect: OutboxEffect): void
}

/**
 * What a frame says about its message: the number of the `previous` one in the log, and the members
 * that must take it `byLink` instead of from this frame's `data`.
 */
type FrameContent = Pick<LoggedMessage, 'previous' | 'byLink' | 'data'>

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
  appendDue(stream: OutgoingStream, nowMs: number): void {
    for (const message of stream.retained.values()) {
      const isFull = this.#attempts.size >= APPENDS_MAX || this.#attemptBytes >= APPEND_BYTES_MAX
      if (message.number > stream.dueThrough || isFull) {
        return
      }

      if (message.attemptId !== undefined) {
        continue
      }

      if (canShareNextPlaceholder(stream, message)) {
        stream.retained.delete(message.number)
      } else {
        this.#startAttempt(stream, message, nowMs)
      }
    }
  }

  #startAttempt(stream: OutgoingStream, message: RetainedMessage, nowMs: number): void {
    // A repeated attempt keeps the place in the stream that the first one had.
    message.previous ??= stream.lastLogged
    stream.lastLogged = Math.max(stream.lastLogged, message.number)

    const content = this.#chooseContent(message, message.previous, nowMs)
    const isPlaceholder = content.data === undefined
    const bytes = content.data?.length ?? 0

    message.attemptId = ++this.#lastAttemptId
    this.#attempts.set(message.attemptId, { message, bytes, isPlaceholder, isSealed: false })
    this.#attemptBytes += bytes

    this.#outbox.emit({
      kind: 'seal',
      attemptId: message.attemptId,
      stream: message.stream,
      number: message.number,
      ...content,
      withoutFormerMembers: message.isCopied,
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

  /** A frame holds the message itself, is a placeholder, or reports the message as lost. */
  #chooseContent(message: RetainedMessage, previous: number, nowMs: number): FrameContent {
    if (this.#mayLogData(message, nowMs)) {
      // The frame must not overtake an earlier message that we sent to one member alone. Such a
      // member waits for its copy instead.
      return {
        previous,
        byLink: remainingAddressees(message).map(recipientName),
        data: message.data,
      }
    }

    // A placeholder is of use only if it can name the members whose copies are still on their way.
    const waiting = this.#membersBehind(message)
    const canNameAll = waiting.length * RECIPIENT_BYTES_MAX <= FRAME_DATA_BYTES_MAX
    if (message.isCopied && canNameAll && !hasFailedCopy(message)) {
      return { previous, byLink: waiting.map(recipientName), data: undefined }
    }

    // A loss report names itself as its predecessor (`isLossReport` in messages.ts).
    return { previous: message.number, byLink: lackingMembers(message), data: undefined }
  }

  /** Returns false if the log may get only a placeholder for the message. */
  #mayLogData(message: RetainedMessage, nowMs: number): boolean {
    const { token, stream, number, sentAtMs, isCopied, isBulky } = message

    // A message does not age while its caller is waiting for it.
    const ageMs = this.#outbox.waitingCallers.has(token) ? 0 : nowMs - sentAtMs
    if (ageMs >= LINK_TTL_MS) {
      return false
    }

    // A recent message that was meant for the log may be read by anyone in the room. That does not
    // hold after we have joined again, when the room may even have another password.
    const isFromEarlierJoin = token === HANDED_OVER_TOKEN
    if (!isCopied && !isFromEarlierJoin && ageMs < RESEAL_WITHIN_MS) {
      return true
    }

    // Any other message must not become readable by someone for whom it was not meant.
    const members = [...this.#outbox.members.values()]
    const joinedLater = (member: OutboxMember) => memberStream(member, stream).first > number
    const hasNewcomer = members.some(joinedLater)
    return !isBulky && !hasNewcomer && !this.#hasBlockedMember
  }

  /** Returns the members whose links still carry this message or an earlier one. */
  #membersBehind({ stream, number }: RetainedMessage): OutboxMember[] {
    return [...this.#outbox.members.values()].filter((member) => {
      const [oldest] = memberStream(member, stream).pending
      // `after` is the number of the last room-wide message that was sent before it.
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
    if (unsealed.some(({ message }) => message.isCopied)) {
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
 * Returns true if the message needs no frame of its own. When several bulky messages in a row
 * would each get only a placeholder, the last placeholder makes the members wait for all of their
 * copies.
 */
function canShareNextPlaceholder(
  { retained, dueThrough }: OutgoingStream,
  message: RetainedMessage,
): boolean {
  const next = retained.get(message.number + 1)
  const isNextPlaceholder = next?.isBulky === true && next.number <= dueThrough
  const isFirstAttempt = message.previous === undefined

  return message.isBulky && isFirstAttempt && isNextPlaceholder && !hasFailedCopy(message)
}

/**
 * Names the members that may lack a lost message. Without that, they could not know that the
 * message was meant for them, and would skip it as newcomers do.
 */
function lackingMembers({ unanswered }: RetainedMessage): Recipient[] {
  const ids = [...unanswered.keys()].map(({ id }) => id)
  return ids.slice(0, FRAME_DATA_BYTES_MAX / RECIPIENT_BYTES_MAX)
}

/** An *alias* is a random number that names a member without revealing it to the others. */
function recipientName({ knowsAlias, alias, id }: OutboxMember): Recipient {
  return knowsAlias ? alias : id
}
