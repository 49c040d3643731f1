// Chooses the messages of a stream (our numbered messages to one recipient at one priority) that go
// to one of the recipient's devices in the next batch. stream.ts calls this both for a link and for
// a *put*, which is a request that stores messages in the device's mailbox.
//
// Each chosen message names its *predecessors*: the earlier messages that the device still lacks.
// The receiver holds the message back until those have arrived or expired.

import { KIB, MIB, NEVER } from '../../core/base/units.ts'
import type { Predecessor } from '../envelope-content.ts'
import { MAIL_BATCH_ENVELOPES_MAX, MAIL_PREDECESSORS_MAX } from '../limits.ts'
import {
  type DeviceCursor,
  hasPlaintext,
  isConfirmed,
  nextLoginDevice,
  type OutboxMessage,
  type StreamRecord,
} from './types.ts'

/** A batch ends with the message that reaches either limit. */
interface BatchWindow {
  readonly messages: number
  readonly bytes: number
}

export const PUT_WINDOW: BatchWindow = { messages: MAIL_BATCH_ENVELOPES_MAX, bytes: 128 * KIB }
export const LINK_WINDOW: BatchWindow = { messages: 128, bytes: MIB }
/** A mailbox whose last put failed gets a single message, in case it fails again. */
export const PROBE_WINDOW: BatchWindow = { messages: 1, bytes: Infinity }

interface SelectionRequest {
  /** Names the device, and says how far it has acknowledged the stream. */
  readonly cursor: DeviceCursor
  /** The batch begins after the message with this number. */
  readonly start: number
  readonly window: BatchWindow
  readonly dateMs: number
}

export interface SelectedMessage {
  readonly message: OutboxMessage
  readonly after: readonly Predecessor[]
}

/** Returns the next messages after `start`, each with the ones that must arrive before it. */
export function selectMessages(
  messages: Iterable<OutboxMessage>,
  { to, listedThrough }: Pick<StreamRecord, 'to' | 'listedThrough'>,
  { cursor, start, window, dateMs }: SelectionRequest,
): SelectedMessage[] {
  // A user who has signed out everywhere has no device. Mail can then wait for the device on which
  // the user logs in next, but has to be encrypted to a long-term key.
  const isForNextLogin = cursor.id === nextLoginDevice(to)
  const selected: SelectedMessage[] = []
  const predecessors: Predecessor[] = []
  let bytes = 0

  for (const message of messages) {
    const { number, expiresAtMs } = message
    const isPending = number > cursor.acknowledged && hasPlaintext(message) && expiresAtMs > dateMs

    // The sender must have opted in to the long-term key, no device may have acknowledged the
    // message, and the edge must have confirmed the list of devices since the message was added.
    const isDeviceListNewer = number <= listedThrough
    const mayUseLongTermKey = message.keepForNextLogin && !isConfirmed(message) && isDeviceListNewer
    if (!isPending || (isForNextLogin && !mayUseLongTermKey)) {
      continue
    }

    if (number > start) {
      selected.push({ message, after: [...predecessors] })
      bytes += message.bytes
    }

    if (selected.length >= window.messages || bytes >= window.bytes) {
      break
    }

    addPredecessor(predecessors, { number, expiresAtMs })
  }

  return selected
}

/**
 * Waiting for a message implies waiting for all earlier ones, so an earlier one stays in the list
 * only if it expires later. With equal lifetimes, the list therefore has a single entry.
 */
function addPredecessor(predecessors: Predecessor[], added: Predecessor): void {
  while ((predecessors.at(-1)?.expiresAtMs ?? NEVER) <= added.expiresAtMs) {
    predecessors.pop()
  }

  // If the list is full, its last entry is merged with the new one, keeping the later expiry and
  // the higher number. The receiver may then wait longer than necessary, but never breaks the
  // order.
  const merged = predecessors.length === MAIL_PREDECESSORS_MAX ? predecessors.pop() : undefined
  predecessors.push(merged === undefined ? added : { ...merged, number: added.number })
}
