// A read position in a mailbox: the last envelope read at each of the four priorities, and the
// state that decides which priority is next.
//
// Each priority has a lead. Reading an envelope adds 1, 2, 4 or 8 to it, from the most urgent
// priority to the least, and the priority with the lowest lead goes next. The leads are part of the
// position, or a client that reads one envelope at a time would get only the most urgent ones.
// For example, if only `critical` and `low` envelopes wait, eight `critical` ones are read for each
// `low` one.
//
// Clients receive a position as a cursor. One with an old incarnation reads from the beginning.
//
//   cursor     incarnation (6 bytes) ‖ position (28 bytes)
//   position   4 × (seq (6 bytes) ‖ lead (1 byte)), most urgent priority first

import {
  defaultPriorityCost,
  PRIORITIES,
  type Priority,
} from '../../core/base/containers/priority-queue.ts'
import * as t from '../../core/base/formats/codec.ts'
import { MAIL_SKIPPED_KEYS_MAX } from '../limits.ts'
import type { EnvelopeIndex } from './envelope-index.ts'
import { DEFAULT_WINDOW, MAILBOX_WINDOW_BYTES_MAX, MAILBOX_WINDOW_ENVELOPES_MAX } from './limits.ts'
import type { EnvelopeEntry, Window } from './types.ts'

/**
 * Upper bound for sequence numbers and incarnations. Even at one envelope per microsecond, a
 * mailbox would take nine years to reach it.
 */
export const SEQ_LIMIT = 2 ** 48

/**
 * How many envelopes an urgent one can overtake. When a sender's messages arrive out of order, the
 * owner has to keep the decryption key of each one that was overtaken. It keeps at most
 * `MAIL_SKIPPED_KEYS_MAX` such keys, and could not decrypt the messages beyond that.
 */
const OVERTAKEN_MAX = MAIL_SKIPPED_KEYS_MAX / 2

interface QueuePosition {
  /** The last sequence number that was read, or 0. */
  seq: number
  lead: number
}

export class ReadPosition {
  readonly #queues: Readonly<Record<Priority, QueuePosition>>

  /** Without an argument, the position is at the start of the mailbox. */
  constructor(queues = byPriority(() => ({ seq: 0, lead: 0 }))) {
    this.#queues = queues
  }

  /** Returns the values that the constructor takes, for encoding. */
  toQueues(): Readonly<Record<Priority, Readonly<QueuePosition>>> {
    return this.#queues
  }

  hasRead({ priority, seq }: EnvelopeEntry): boolean {
    return seq <= this.#queues[priority].seq
  }

  /** Returns true if the position at any priority is beyond this sequence number. */
  isPast(seq: number): boolean {
    return Object.values(this.#queues).some((queue) => queue.seq > seq)
  }

  /** Returns the envelope to deliver next, or undefined if all have been read. */
  findNext(index: EnvelopeIndex): EnvelopeEntry | undefined {
    // Each priority offers its first unread envelope, unless that would overtake too many others.
    const firstUnread = PRIORITIES.flatMap(
      (priority) => index.first(priority, this.#queues[priority].seq) ?? [],
    )
    const oldestSeq = Math.min(...firstUnread.map(({ seq }) => seq))
    const candidates = firstUnread.filter(({ seq }) => seq <= oldestSeq + OVERTAKEN_MAX)

    // The lowest lead wins. On a tie the most urgent does, because it comes first.
    const lead = ({ priority }: EnvelopeEntry) => this.#queues[priority].lead
    const lowestLead = Math.min(...candidates.map(lead))
    return candidates.find((entry) => lead(entry) === lowestLead)
  }

  /** Advances past the envelope that `findNext` returned. */
  markRead({ priority, seq }: EnvelopeEntry): void {
    // Leads are relative, so we measure them from the priority that is being served. They never go
    // below 0, or a priority that was empty for a while would afterwards crowd out the others.
    const servedLead = this.#queues[priority].lead
    for (const queue of Object.values(this.#queues)) {
      queue.lead = Math.max(0, queue.lead - servedLead)
    }

    this.#queues[priority].lead += defaultPriorityCost(priority)
    this.#queues[priority].seq = seq
  }

  /**
   * Moves a priority's position back to `toSeq`. Does nothing if the position is not past `toSeq`.
   */
  stepBack(priority: Priority, toSeq: number): void {
    const queue = this.#queues[priority]
    queue.seq = Math.min(queue.seq, toSeq)
  }
}

function byPriority<Value>(create: (priority: Priority) => Value): Record<Priority, Value> {
  return {
    critical: create('critical'),
    high: create('high'),
    normal: create('normal'),
    low: create('low'),
  }
}

function queuePositionCodec(priority: Priority) {
  return t.record({ seq: t.u48, lead: t.atMost(t.u8, defaultPriorityCost(priority)) })
}

const POSITION_CODEC = t.mapped(
  t.record(byPriority(queuePositionCodec)),
  (queues) => new ReadPosition(queues),
  (position) => position.toQueues(),
)

export const CURSOR_CODEC = t.record({ incarnation: t.u48, position: POSITION_CODEC })

// ---- the owner's connection ---------------------------------------------------------------------
//
// The mailbox knows how far its owner has read, and which envelopes are in flight (pushed, but not
// yet deleted). A flow control window limits those.

/**
 * The part of the owner's connection that must survive hibernation. The rest is recomputed from the
 * stored envelopes.
 */
const CONNECTION_STATE = t.record({
  window: t.record({ envelopes: t.u32, bytes: t.u32 }),
  position: POSITION_CODEC,
})

export class OwnerConnection {
  /** The last envelope read at each priority. An envelope counts as read once it is pushed. */
  readonly position: ReadPosition
  readonly #window: Window
  /** The number and total size of the envelopes in flight. */
  #envelopesInFlight = 0
  #bytesInFlight = 0

  constructor(window: Window, position: ReadPosition, stored: Iterable<EnvelopeEntry>) {
    this.#window = {
      envelopes: Math.min(window.envelopes, MAILBOX_WINDOW_ENVELOPES_MAX),
      bytes: Math.min(window.bytes, MAILBOX_WINDOW_BYTES_MAX),
    }
    this.position = position
    this.#countInFlight(stored)
  }

  /** Restores the connection after hibernation. If `state` is invalid, reading starts over. */
  static restore(
    state: Uint8Array,
    stored: Iterable<EnvelopeEntry>,
    highestSeqAtWakeUp: number,
  ): OwnerConnection {
    const { window = DEFAULT_WINDOW, position = new ReadPosition() } =
      t.tryDecode(CONNECTION_STATE, state) ?? {}

    // On waking up, the mailbox numbers new envelopes from the highest one that it still stores.
    // A position beyond that number would skip them, so we move it back.
    for (const priority of PRIORITIES) {
      position.stepBack(priority, highestSeqAtWakeUp)
    }

    return new OwnerConnection(window, position, stored)
  }

  /** Returns the state that `restore` takes. */
  state(): Uint8Array {
    return t.encode(CONNECTION_STATE, { window: this.#window, position: this.position })
  }

  /**
   * Returns true if the envelope fits in the window. An envelope larger than the window is sent
   * once nothing else is in flight.
   */
  hasRoomFor({ bytes }: EnvelopeEntry): boolean {
    if (this.#envelopesInFlight >= this.#window.envelopes) {
      return false
    }

    return this.#envelopesInFlight === 0 || this.#bytesInFlight + bytes <= this.#window.bytes
  }

  recordPush(entry: EnvelopeEntry): void {
    this.position.markRead(entry)
    this.#envelopesInFlight++
    this.#bytesInFlight += entry.bytes
  }

  /** Frees the window's space for a deleted envelope, if it had been pushed. */
  forget(entry: EnvelopeEntry): void {
    if (!this.position.hasRead(entry)) {
      return
    }

    this.#envelopesInFlight--
    this.#bytesInFlight -= entry.bytes
  }

  /**
   * Rewinds the read position so that `toPushAgain`, and later envelopes of the same priority, are
   * pushed again. `stored` lists all envelopes in the mailbox.
   */
  rewind(toPushAgain: Iterable<EnvelopeEntry>, stored: Iterable<EnvelopeEntry>): void {
    for (const { priority, seq } of toPushAgain) {
      this.position.stepBack(priority, seq - 1)
    }

    this.#countInFlight(stored)
  }

  #countInFlight(stored: Iterable<EnvelopeEntry>): void {
    this.#envelopesInFlight = 0
    this.#bytesInFlight = 0

    for (const entry of stored) {
      if (!this.position.hasRead(entry)) {
        continue
      }

      this.#envelopesInFlight++
      this.#bytesInFlight += entry.bytes
    }
  }
}
