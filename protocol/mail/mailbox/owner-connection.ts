// The owner's socket, as the mailbox sees it: the reading position, and the envelopes in flight. Those were pushed and are still stored.
// Only 36 bytes must be saved while the object sleeps. The rest is computed from the stored envelopes.

import { Reader, Writer } from '../../core/base/bytes.ts'
import { PRIORITIES } from '../../core/base/priority-queue.ts'
import { READING_BYTES, Reading } from './cursor.ts'
import {
  MAILBOX_WINDOW_BYTES,
  MAILBOX_WINDOW_BYTES_MAX,
  MAILBOX_WINDOW_ENVELOPES,
  MAILBOX_WINDOW_ENVELOPES_MAX,
} from './limits.ts'
import type { EnvelopeHead, Window } from './types.ts'

const STATE_BYTES = 8 + READING_BYTES
const DEFAULT_WINDOW: Window = { envelopes: MAILBOX_WINDOW_ENVELOPES, bytes: MAILBOX_WINDOW_BYTES }

export class Owner {
  readonly reading: Reading
  readonly #window: Window
  #envelopes = 0
  #bytes = 0

  constructor(window: Window, reading: Reading, stored: Iterable<EnvelopeHead>) {
    this.#window = {
      envelopes: Math.min(window.envelopes, MAILBOX_WINDOW_ENVELOPES_MAX),
      bytes: Math.min(window.bytes, MAILBOX_WINDOW_BYTES_MAX),
    }
    this.reading = reading
    this.#count(stored)
  }

  /**
   * Restores the connection after the object slept. Sequence numbers above `seqAtBirth`, the last one stored when the object woke, may be
   * used again. So the reading position is moved back to it. If `state` is invalid, reading starts at the beginning.
   */
  static awake(state: Uint8Array, stored: Iterable<EnvelopeHead>, seqAtBirth: number): Owner {
    if (state.length !== STATE_BYTES) return new Owner(DEFAULT_WINDOW, Reading.fromStart(), stored)
    const reader = new Reader(state)
    const window = { envelopes: reader.u32(), bytes: reader.u32() }
    const reading = Reading.from(reader) ?? Reading.fromStart()
    for (const priority of PRIORITIES) reading.stepBack(priority, seqAtBirth)
    return new Owner(window, reading, stored)
  }

  /** Returns the state that `awake` restores. */
  state(): Uint8Array {
    const to = new Writer(STATE_BYTES).u32(this.#window.envelopes).u32(this.#window.bytes)
    this.reading.write(to)
    return to.done()
  }

  /**
   * Returns true if the envelope fits into the window. If it is larger than the window, it must wait until no other envelope is in flight.
   */
  hasRoomFor({ bytes }: EnvelopeHead): boolean {
    if (this.#envelopes >= this.#window.envelopes) return false
    return this.#envelopes === 0 || this.#bytes + bytes <= this.#window.bytes
  }

  pushed(head: EnvelopeHead): void {
    this.reading.read(head)
    this.#envelopes++
    this.#bytes += head.bytes
  }

  forget(head: EnvelopeHead): void {
    if (!this.reading.has(head)) return
    this.#envelopes--
    this.#bytes -= head.bytes
  }

  /**
   * Moves the reading position back, so that these envelopes are pushed again. Later envelopes of the same priority are pushed again too.
   */
  tellAgain(heads: Iterable<EnvelopeHead>, stored: Iterable<EnvelopeHead>): void {
    for (const { priority, seq } of heads) this.reading.stepBack(priority, seq - 1)
    this.#count(stored)
  }

  #count(stored: Iterable<EnvelopeHead>): void {
    this.#envelopes = 0
    this.#bytes = 0
    for (const head of stored) {
      if (!this.reading.has(head)) continue
      this.#envelopes++
      this.#bytes += head.bytes
    }
  }
}
