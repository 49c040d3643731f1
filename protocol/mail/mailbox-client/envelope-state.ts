// Tracks received envelopes by id. An envelope is held until the host acknowledges it. After that its id is remembered, because `ack` has
// no answer and may be lost with its socket. Then the mailbox sends the envelope again. If it was acknowledged, it is acknowledged again.
// If it is held, it is not handed over twice.

import { toBase64url } from '../../core/base/encoding.ts'
import { MAILBOX_ACK_IDS_MAX } from '../mailbox/limits.ts'
import type { MailboxWindow } from './types.ts'

/**
 * How many windows of unacknowledged envelopes a client will hold. More than one is needed because after a
 * reconnect the mailbox resends the envelopes in flight, possibly after more urgent ones. Further envelopes
 * are dropped as `over-window` and requested again later.
 */
export const MAILBOX_HELD_WINDOWS = 2
/**
 * How many acknowledged ids a client remembers (about 500 KB). `ack` frames get no reply, so a broken socket
 * can lose a window of them and cause redelivery. An envelope whose id has been forgotten is passed to the
 * host again.
 */
export const MAILBOX_ACKED_IDS_MAX = 4_096

export class EnvelopeStates {
  readonly #window: MailboxWindow
  /** Sizes of the envelopes that were handed over but not acknowledged. */
  readonly #held = new Map<string, number>()
  #heldBytes = 0
  /** The last acknowledged ids, oldest first. They are copies, because a view would keep the whole message in memory. */
  readonly #acked = new Map<string, Uint8Array>()
  /** Acknowledged ids that the mailbox must still get. */
  readonly #unsentAcks = new Map<string, Uint8Array>()

  constructor(window: MailboxWindow) {
    this.#window = window
  }

  get heldEnvelopes(): number {
    return this.#held.size
  }

  get heldBytes(): number {
    return this.#heldBytes
  }

  /** True if there is room for another full window. */
  get hasRoom(): boolean {
    const { envelopes, bytes } = this.#window
    return this.#held.size <= envelopes && this.#heldBytes <= bytes
  }

  holds(id: Uint8Array): boolean {
    return this.#held.has(toBase64url(id))
  }

  get unsentAcks(): number {
    return this.#unsentAcks.size
  }

  /**
   * `fresh`: the envelope is new, and held from now on. `known`: it is a duplicate. `full`: there
   * is no room, so it is dropped.
   */
  put(id: Uint8Array, bytes: number): 'fresh' | 'known' | 'full' {
    const key = toBase64url(id)
    if (this.#held.has(key)) return 'known'
    const acked = this.#acked.get(key)
    if (acked !== undefined) {
      this.#unsentAcks.set(key, acked)
      return 'known'
    }
    const { envelopes, bytes: windowBytes } = this.#window
    // An envelope that is larger than the limit is accepted alone. The mailbox does the same.
    const alone = this.#held.size === 0
    const tooMany = this.#held.size >= envelopes * MAILBOX_HELD_WINDOWS
    if (!alone && (tooMany || this.#heldBytes + bytes > windowBytes * MAILBOX_HELD_WINDOWS)) return 'full'
    this.#held.set(key, bytes)
    this.#heldBytes += bytes
    return 'fresh'
  }

  ack(id: Uint8Array): void {
    const key = toBase64url(id)
    this.#heldBytes -= this.#held.get(key) ?? 0
    this.#held.delete(key)
    const own = id.slice()
    this.#acked.delete(key) // Moves the id to the end.
    this.#acked.set(key, own)
    this.#unsentAcks.set(key, own)
    if (this.#acked.size <= MAILBOX_ACKED_IDS_MAX) return
    const [oldest] = this.#acked.keys() as MapIterator<string> & [string]
    this.#acked.delete(oldest)
    this.#unsentAcks.delete(oldest)
  }

  /** Returns the next ids to acknowledge, as many as fit into a frame. */
  takeUnsentAcks(): Uint8Array[] {
    const acks: Uint8Array[] = []
    for (const [key, id] of this.#unsentAcks) {
      if (acks.length === MAILBOX_ACK_IDS_MAX) break
      acks.push(id)
      this.#unsentAcks.delete(key)
    }
    return acks
  }
}
