// The mailbox's view of its owner's connection: how far the owner has read, and which envelopes are
// in flight (pushed, but not yet deleted). A flow control window limits those.

import * as t from '../../core/base/codec.ts'
import { PRIORITIES } from '../../core/base/priority-queue.ts'
import { POSITION_CODEC, ReadPosition } from './cursor.ts'
import { DEFAULT_WINDOW, MAILBOX_WINDOW_BYTES_MAX, MAILBOX_WINDOW_ENVELOPES_MAX } from './limits.ts'
import type { EnvelopeEntry, Window } from './types.ts'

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
