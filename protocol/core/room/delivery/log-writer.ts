// Puts our room-wide messages into the room's log, once the outbox (outbox.ts) has marked them as
// due. It limits how many are on their way at once. log-frames.ts decides what each may reveal.
//
// An *attempt* to append a message has three steps: we ask our caller to seal (encrypt and sign) a
// frame, it returns that frame, and the edge confirms it. An attempt can be abandoned at any step,
// and then starts again with the current room key.
//
// A message may also have gone to the members as *copies* over their links. If its `route` is
// `copiesOnly`, the log gets just a *placeholder*, which tells them to wait for those copies.
//
// Messages are numbered within a *sequence*, of which there is one for each priority.

import { KIB } from '../../base/units.ts'
import { dataFrame, frameWithoutData, mayLogData } from './log-frames.ts'
import type { LoggedMessage } from './messages.ts'
import type { OutboxEffect } from './outbox-interface.ts'
import type { OutboxMember } from './outbox-members.ts'
import {
  hasFailedCopy,
  isCopiedToAll,
  markLogged,
  type OutgoingSequence,
  type RetainedMessage,
} from './outbox-state.ts'

/** Limits on the frames that are being sealed or are on their way to the edge. */
const APPENDS_MAX = 64
const APPEND_BYTES_MAX = 128 * KIB

/** The parts of the outbox that the writer reads, and where its effects go. */
interface OutboxAccess {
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
  readonly #outbox: OutboxAccess
  /** The frames that are being sealed or are on their way to the edge, by their ids. */
  readonly #attempts = new Map<number, AppendAttempt>()
  #attemptBytes = 0
  #lastAttemptId = 0
  /** True if the room has a member that we have blocked. It could read whatever we log. */
  #hasBlockedMember = false

  constructor(outbox: OutboxAccess) {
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
      withoutFormerMembers: isCopiedToAll(message),
    })
  }

  #chooseContent(message: RetainedMessage, previous: number, nowMs: number): LoggedMessage {
    const { members, waitingCallers } = this.#outbox

    // A message does not age while its caller is waiting for it.
    const ageMs = waitingCallers.has(message.sendId) ? 0 : nowMs - message.sentAtMs

    return mayLogData(message, ageMs, members, this.#hasBlockedMember)
      ? dataFrame(message, previous)
      : frameWithoutData(message, previous, members)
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
    if (unsealed.some(({ message }) => isCopiedToAll(message))) {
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
