// The owner's side of the mailbox socket protocol. The host provides a socket that reconnects by itself.
//
// The client never sends a cursor, so on every new connection the mailbox resends all stored envelopes. That also
// repairs lost acknowledgements, which get no reply: an envelope that was already acknowledged is acknowledged
// again instead of being delivered twice.
//
// Invariants
// 1. An envelope is not delivered again while it is held or remembered as acknowledged.
// 2. Nothing is sent on a connection before its `ready` frame, and an envelope is only acknowledged after `ack`.
// 3. The number and size of held envelopes are limited, even if the mailbox ignores the window. Envelopes beyond
//    the limit are dropped, and the client reconnects to get them again once it has room.

import * as t from '../core/base/codec.ts'
import type { DropReason } from '../core/base/drops.ts'
import { toBase64url } from '../core/base/encoding.ts'
import { framesOf } from '../core/wire/batch.ts'
import { WIRE_VERSION } from '../core/wire/frame-registry.ts'
import { encode, type Frame, tryDecode } from '../core/wire/frames.ts'
import { type EnvelopeFrame, encodeMail, type HelloFrame, type MailFrame, tryDecodeMail } from './frames.ts'
import {
  MAILBOX_ACK_IDS_MAX,
  MAILBOX_FRAME_BYTES_MAX,
  MAILBOX_WINDOW_BYTES,
  MAILBOX_WINDOW_ENVELOPES,
} from './mailbox/limits.ts'
import type { Window } from './mailbox/types.ts'

/**
 * The byte fields are views of the WebSocket message. The id is only good for acknowledging the envelope; the
 * decrypted content identifies the message and its sender.
 */
export type ReceivedEnvelope = Omit<EnvelopeFrame, 'kind' | 'cursor'>

/** What the client needs from its socket. client/core/edge/feature-socket.ts implements it. */
export interface MailboxSocket {
  readonly isAccepted: boolean
  accepted(pingMs: number): void
  passRenewed(pass: string): void
  send(message: Uint8Array): void
  reconnect(): void
}

export interface MailboxListener {
  /** Called when the mailbox accepts a connection, with its numbers of stored envelopes and remaining one-time prekeys. */
  ready(stored: number, prekeysLeft: number): void
  /** The new envelopes of one WebSocket message. Acknowledge them at any time and in any order. */
  received(envelopes: readonly ReceivedEnvelope[]): void
  /** The mailbox is running out of one-time prekeys. */
  prekeysLeft(left: number): void
  dropped(reason: DropReason): void
}

const DEFAULT_WINDOW: Window = { envelopes: MAILBOX_WINDOW_ENVELOPES, bytes: MAILBOX_WINDOW_BYTES }

export class MailboxClient {
  readonly envelopes: EnvelopeStates
  readonly #socket: MailboxSocket
  readonly #listener: MailboxListener
  readonly #window: Window
  /** True if an envelope was dropped for lack of room. The mailbox will not resend it on this connection. */
  #hasMissed = false

  constructor(socket: MailboxSocket, listener: MailboxListener, window = DEFAULT_WINDOW) {
    this.envelopes = new EnvelopeStates(window)
    this.#socket = socket
    this.#listener = listener
    this.#window = window
  }

  /** Call this for each attempt to connect. Returns the frame to send in the upgrade request. */
  connecting(): HelloFrame {
    this.#hasMissed = false
    return { kind: 'hello', version: WIRE_VERSION, ...this.#window, cursor: new Uint8Array() }
  }

  receive(bytes: Uint8Array): void {
    if (bytes.length > MAILBOX_FRAME_BYTES_MAX) return this.#listener.dropped('too-large')
    const frames = t.unlessMalformed(() => framesOf(bytes))
    if (frames === undefined) return this.#listener.dropped('malformed')
    const fresh: ReceivedEnvelope[] = []
    for (const each of frames) {
      const frame = tryDecodeMail(each) ?? tryDecode(each)
      if (frame === undefined) this.#listener.dropped('malformed')
      else this.#receiveFrame(frame, fresh)
    }
    if (fresh.length > 0) this.#listener.received(fresh)
    this.#sendAcks()
  }

  requestPass(): void {
    this.#socket.send(encode({ kind: 'passWanted' }))
  }

  /** Queues acknowledgements for envelopes that the host has stored. `flush` sends them. */
  ack(ids: readonly Uint8Array[]): void {
    for (const id of ids) {
      this.envelopes.ack(id)
      if (this.envelopes.unsentAcks >= MAILBOX_ACK_IDS_MAX) this.#sendAcks()
    }
  }

  /** Sends the queued acknowledgements, and reconnects if there is room again for envelopes that were dropped. */
  flush(): void {
    this.#sendAcks()
    if (this.#hasMissed && this.envelopes.hasRoom && this.#socket.isAccepted) this.#socket.reconnect()
  }

  #receiveFrame(frame: MailFrame | Frame, fresh: ReceivedEnvelope[]): void {
    if (frame.kind === 'refusal') return // A fatal refusal is repeated in the close code that follows.
    if (!this.#socket.isAccepted) {
      if (frame.kind !== 'ready') return this.#listener.dropped('unexpected')
      this.#socket.accepted(frame.keepAliveMs)
      return this.#listener.ready(frame.stored, frame.oneTimeLeft)
    }
    if (frame.kind === 'prekeysLeft') return this.#listener.prekeysLeft(frame.left)
    if (frame.kind === 'pass') return this.#socket.passRenewed(frame.pass)
    if (frame.kind !== 'envelope') return this.#listener.dropped('unexpected')

    const { id, priority, hour, envelope } = frame
    const state = this.envelopes.put(id, envelope.length)
    this.#hasMissed ||= state === 'full'
    if (state === 'fresh') fresh.push({ id, priority, hour, envelope })
    else this.#listener.dropped(state === 'full' ? 'over-window' : 'duplicate')
  }

  #sendAcks(): void {
    while (this.#socket.isAccepted && this.envelopes.unsentAcks > 0)
      this.#socket.send(encodeMail({ kind: 'ack', ids: this.envelopes.takeUnsentAcks() }))
  }
}

/**
 * Maximum amount of unacknowledged envelopes that a client holds, as a multiple of its window. More than one window is needed
 * because after a reconnect the mailbox resends the envelopes in flight, possibly after more urgent ones. Further envelopes are
 * dropped as `over-window` and requested again later.
 */
export const MAILBOX_HELD_WINDOWS = 2
/**
 * How many acknowledged ids a client remembers (about 500 KB). `ack` frames get no reply, so a broken socket can lose a whole
 * window's acknowledgements and cause redelivery. An envelope whose id has been forgotten is passed to the host again.
 */
export const MAILBOX_ACKED_IDS_MAX = 4_096

/**
 * Tracks received envelopes by id. An envelope is held until the host acknowledges it, and its id is remembered
 * afterwards in case the acknowledgement is lost.
 */
class EnvelopeStates {
  readonly #window: Window
  /** Sizes of the envelopes that were passed to the host but not acknowledged. */
  readonly #held = new Map<string, number>()
  #heldBytes = 0
  /** The last acknowledged ids, oldest first. They are copies, because a view would keep the whole message in memory. */
  readonly #acked = new Map<string, Uint8Array>()
  /** Acknowledgements that have not been sent yet. */
  readonly #unsentAcks = new Map<string, Uint8Array>()

  constructor(window: Window) {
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
   * Returns `fresh` if the envelope is new and is now held, `known` if it is a duplicate, and `full` if there is
   * no room for it.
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
    // Like the mailbox, allow an oversized envelope if it is the only one.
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
