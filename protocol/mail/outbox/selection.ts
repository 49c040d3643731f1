// Chooses the messages that go to one of a recipient's devices in the next batch.
//
// Each chosen message names its *predecessors*: the earlier messages that the device still lacks.
// The receiver holds the message back until those have arrived or expired.

import { KIB } from '../../core/base/units.ts'
import type { Predecessor } from '../envelope-content.ts'
import { MAIL_BATCH_ENVELOPES_MAX, MAIL_PREDECESSORS_MAX } from '../limits.ts'
import { hasBeenDelivered, type OutboxMessage } from './types.ts'

/** A batch ends with the message that reaches either limit. */
export interface BatchLimits {
  readonly messages: number
  readonly bytes: number
}

export const PUT_BATCH: BatchLimits = { messages: MAIL_BATCH_ENVELOPES_MAX, bytes: 128 * KIB }
/** A mailbox whose last put failed gets a single message, in case it fails again. */
export const PROBE_BATCH: BatchLimits = { messages: 1, bytes: Infinity }

interface SelectionRequest {
  /** The batch begins after the message with this number. */
  readonly afterNumber: number
  /** The last message that the device has acknowledged. */
  readonly acknowledgedThrough: number
  /** The last message that was added before we last checked which devices the recipient has. */
  readonly devicesCheckedThrough: number
  /** True if the user has no device, and the batch is for the one on which it logs in next. */
  readonly isForNextLogin: boolean
  readonly limits: BatchLimits
  /** The current wall-clock time. */
  readonly nowDateMs: number
}

export interface SelectedMessage {
  readonly message: OutboxMessage
  readonly predecessors: readonly Predecessor[]
}

export function selectMessages(
  messages: Iterable<OutboxMessage>,
  request: SelectionRequest,
): SelectedMessage[] {
  const { afterNumber, limits } = request
  const selected: SelectedMessage[] = []
  const predecessors: Predecessor[] = []
  let bytes = 0

  for (const message of messages) {
    if (!shouldReachDevice(message, request)) {
      continue
    }

    if (message.number > afterNumber) {
      selected.push({ message, predecessors: [...predecessors] })
      bytes += message.bytes
    }

    if (selected.length >= limits.messages || bytes >= limits.bytes) {
      break
    }

    addPredecessor(predecessors, { number: message.number, expiresAtMs: message.expiresAtMs })
  }

  return selected
}

function shouldReachDevice(message: OutboxMessage, request: SelectionRequest): boolean {
  const isAcknowledged = message.number <= request.acknowledgedThrough
  const hasExpired = message.expiresAtMs <= request.nowDateMs

  // The plaintext is erased once the message has expired, or all known devices have it.
  if (isAcknowledged || hasExpired || !message.hasPlaintext) {
    return false
  }

  if (!request.isForNextLogin) {
    return true
  }

  // Mail for the next login is encrypted to a long-term key, which is weaker. So the sender must
  // have opted in, and we must have checked since then that there really is no device.
  const wasCheckedSince = message.number <= request.devicesCheckedThrough

  // A message that reached a device before the user signed out is not repeated at the next login.
  return message.keepForNextLogin && wasCheckedSince && !hasBeenDelivered(message)
}

/**
 * Waiting for a message implies waiting for all earlier ones, so an earlier one stays in the list
 * only if it expires later. With equal lifetimes, the list therefore has a single entry.
 *
 * For example, if messages 1, 2 and 3 expire at 9:00, 7:00 and 8:00, the list becomes [1, 3].
 */
function addPredecessor(predecessors: Predecessor[], added: Predecessor): void {
  const lastToKeep = predecessors.findLastIndex((other) => other.expiresAtMs > added.expiresAtMs)
  predecessors.splice(lastToKeep + 1)

  // If the list is full, its last entry is merged with the new one, keeping the later expiry and
  // the higher number. The receiver may then wait longer than necessary, but never breaks the
  // order.
  const merged = predecessors.length === MAIL_PREDECESSORS_MAX ? predecessors.pop() : undefined
  predecessors.push(merged === undefined ? added : { ...merged, number: added.number })
}
