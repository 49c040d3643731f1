// Receives mail from the user's own mailbox, over a socket that reconnects by itself.
//
// The mailbox pushes envelopes, and deletes each one when we acknowledge it. The flow control
// window limits how many it sends ahead of our acknowledgements. We pass each envelope to the
// listener, and count it as held until `ack` is called for it.
//
// On every new connection, the mailbox resends all envelopes that it still stores. If one of our
// acknowledgements was lost, its envelope therefore arrives again, and we acknowledge it again.
//
// Invariants
// 1. An envelope is not delivered again while it is held or remembered as acknowledged.
// 2. Nothing is sent on a connection before its `ready` frame, and an envelope is only acknowledged
//    after `ack` has been called for it.
// 3. The number and size of held envelopes are limited, even if the mailbox ignores the window.
//    Envelopes beyond the limit are dropped, and the client reconnects to get them again once it
//    has room.

import { BoundedMap } from '../core/base/containers/bounded-map.ts'
import type { DropReason } from '../core/base/drops.ts'
import { fromBase64url, toBase64url } from '../core/base/formats/encoding.ts'
import { trySplitFrames } from '../core/wire/batch.ts'
import { type ClientFrame, encode, tryDecode } from '../core/wire/client-frames.ts'
import { WIRE_VERSION } from '../core/wire/frame-registry.ts'
import {
  type DeviceReplacedFrame,
  type EnvelopeFrame,
  encodeMail,
  type HelloFrame,
  type MailFrame,
  tryDecodeMail,
} from './frames.ts'
import { DEFAULT_WINDOW, MAILBOX_ACK_IDS_MAX, MAILBOX_FRAME_BYTES_MAX } from './mailbox/limits.ts'
import type { Window } from './mailbox/types.ts'

/**
 * The byte fields are views of the WebSocket message. The id is only used to acknowledge the
 * envelope. The message and its sender are identified by the decrypted content.
 */
export type ReceivedEnvelope = Omit<EnvelopeFrame, 'kind' | 'cursor'>

/** What the client needs from its socket. client/core/edge/feature-socket.ts implements it. */
export interface MailboxSocket {
  readonly isAccepted: boolean
  /** Reports that the mailbox has accepted the connection, and how often it wants a ping. */
  markAccepted(pingMs: number): void
  storePass(pass: string): void
  send(message: Uint8Array): void
  reconnect(): void
}

export interface MailboxListener {
  /**
   * Called when the mailbox accepts a connection, with the number of stored envelopes and the
   * number of remaining one-time prekeys.
   */
  onReady(stored: number, oneTimeLeft: number): void
  /**
   * Called with the new envelopes from one WebSocket message. You can acknowledge them at any time
   * and in any order.
   */
  onEnvelopes(envelopes: readonly ReceivedEnvelope[]): void
  /** Called when the mailbox is running out of one-time prekeys. */
  onPrekeysLow(oneTimeLeft: number): void
  /** Called after `onReady`, with the signed prekey that the mailbox gives to senders. */
  onSignedPrekey(publicKey: Uint8Array): void
  onDeviceReplaced(frame: DeviceReplacedFrame): void
  onDrop(reason: DropReason): void
}

/**
 * Maximum number and size of unacknowledged envelopes that a client holds, as a multiple of its
 * flow control window. More than one window is needed because after a reconnect the mailbox resends
 * the envelopes in flight, possibly after more urgent ones. Further envelopes are dropped as
 * `over-window` and requested again later.
 */
export const MAILBOX_HELD_WINDOWS = 2
/**
 * How many acknowledged ids a client remembers (about 500 KB). `ack` frames get no reply, so a
 * broken socket can lose a whole window's acknowledgements and cause redelivery. An envelope whose
 * id has been forgotten is passed to the listener again.
 */
export const MAILBOX_ACKED_IDS_MAX = 4_096

export class MailboxClient {
  /** The size in bytes of each held envelope, by its id. */
  readonly #held = new Map<string, number>()
  #heldBytes = 0
  readonly #unsentAcks = new Set<string>()
  /**
   * The ids of recently acknowledged envelopes, in case an acknowledgement is lost. An id that is
   * evicted from here also leaves `#unsentAcks`, which keeps that set bounded while we are offline.
   */
  readonly #acked = new BoundedMap<string, true>(MAILBOX_ACKED_IDS_MAX, (_, key) =>
    this.#unsentAcks.delete(key),
  )
  readonly #socket: MailboxSocket
  readonly #listener: MailboxListener
  readonly #window: Window
  /**
   * True if an envelope was dropped for lack of room. The mailbox will not resend it on this
   * connection.
   */
  #hasDroppedEnvelope = false

  constructor(socket: MailboxSocket, listener: MailboxListener, window = DEFAULT_WINDOW) {
    this.#socket = socket
    this.#listener = listener
    this.#window = window
  }

  /** The size of each envelope that has not been acknowledged yet, by its id in base64url. */
  get held(): ReadonlyMap<string, number> {
    return this.#held
  }

  /** Call this for each attempt to connect. Returns the frame to send in the upgrade request. */
  beginConnection(): HelloFrame {
    this.#hasDroppedEnvelope = false

    // An empty cursor asks for all stored envelopes, instead of resuming from a position.
    return { kind: 'hello', version: WIRE_VERSION, ...this.#window, cursor: new Uint8Array() }
  }

  receive(bytes: Uint8Array): void {
    if (bytes.length > MAILBOX_FRAME_BYTES_MAX) {
      return this.#listener.onDrop('too-large')
    }

    const frames = trySplitFrames(bytes)
    if (frames === undefined) {
      return this.#listener.onDrop('malformed')
    }

    const newEnvelopes: ReceivedEnvelope[] = []
    for (const encoded of frames) {
      // Besides mail frames, the mailbox sends general ones, such as `pass` and `refusal`.
      const frame = tryDecodeMail(encoded) ?? tryDecode(encoded)
      if (frame === undefined) {
        this.#listener.onDrop('malformed')
      } else {
        this.#receiveFrame(frame, newEnvelopes)
      }
    }

    if (newEnvelopes.length > 0) {
      this.#listener.onEnvelopes(newEnvelopes)
    }

    this.#sendAcks()
  }

  requestPass(): void {
    this.#socket.send(encode({ kind: 'passWanted' }))
  }

  /** Queues acknowledgements for envelopes that the caller has stored. `flush` sends them. */
  ack(ids: readonly Uint8Array[]): void {
    for (const id of ids) {
      const key = toBase64url(id)
      this.#heldBytes -= this.#held.get(key) ?? 0
      this.#held.delete(key)
      this.#acked.set(key, true)
      this.#unsentAcks.add(key)

      const isAckFrameFull = this.#unsentAcks.size >= MAILBOX_ACK_IDS_MAX
      if (isAckFrameFull) {
        this.#sendAcks()
      }
    }
  }

  /**
   * Sends the queued acknowledgements, and reconnects if there is room again for envelopes that
   * were dropped.
   */
  flush(): void {
    this.#sendAcks()

    // We drop envelopes at `MAILBOX_HELD_WINDOWS` windows, but reconnect only once we are down to
    // one. That leaves room for the whole window that the mailbox sends on a new connection.
    const hasRoom =
      this.#held.size <= this.#window.envelopes && this.#heldBytes <= this.#window.bytes
    if (this.#hasDroppedEnvelope && hasRoom && this.#socket.isAccepted) {
      this.#socket.reconnect()
    }
  }

  /** Handles one frame, and adds an envelope that we have not seen yet to `newEnvelopes`. */
  #receiveFrame(frame: MailFrame | ClientFrame, newEnvelopes: ReceivedEnvelope[]): void {
    if (frame.kind === 'refusal') {
      // We can ignore this frame. If the refusal is fatal, the mailbox also closes the socket, and
      // the close code gives the same reason.
      return
    }

    // A connection must begin with `ready`.
    if (!this.#socket.isAccepted) {
      if (frame.kind !== 'ready') {
        return this.#listener.onDrop('unexpected')
      }

      this.#socket.markAccepted(frame.keepAliveMs)
      return this.#listener.onReady(frame.stored, frame.oneTimeLeft)
    }

    switch (frame.kind) {
      case 'envelope':
        return this.#receiveEnvelope(frame, newEnvelopes)
      case 'prekeysLeft':
        return this.#listener.onPrekeysLow(frame.left)
      case 'signedPrekey':
        return this.#listener.onSignedPrekey(frame.publicKey)
      case 'deviceReplaced':
        return this.#listener.onDeviceReplaced(frame)
      case 'pass':
        return this.#socket.storePass(frame.pass)
      default:
        return this.#listener.onDrop('unexpected')
    }
  }

  #receiveEnvelope(frame: EnvelopeFrame, newEnvelopes: ReceivedEnvelope[]): void {
    const { id, priority, storedAtMs, envelope } = frame
    const key = toBase64url(id)

    // The mailbox has missed our acknowledgement, so we repeat it.
    if (this.#acked.has(key)) {
      this.#unsentAcks.add(key)
      return this.#listener.onDrop('duplicate')
    }

    if (this.#held.has(key)) {
      return this.#listener.onDrop('duplicate')
    }

    if (!this.#canHold(envelope.length)) {
      this.#hasDroppedEnvelope = true
      return this.#listener.onDrop('over-window')
    }

    this.#held.set(key, envelope.length)
    this.#heldBytes += envelope.length
    newEnvelopes.push({ id, priority, storedAtMs, envelope })
  }

  /**
   * An envelope that is larger than the window is accepted if no other envelope is held. The
   * mailbox uses the same rule.
   */
  #canHold(bytes: number): boolean {
    if (this.#held.size === 0) {
      return true
    }

    if (this.#held.size >= this.#window.envelopes * MAILBOX_HELD_WINDOWS) {
      return false
    }

    return this.#heldBytes + bytes <= this.#window.bytes * MAILBOX_HELD_WINDOWS
  }

  #sendAcks(): void {
    while (this.#socket.isAccepted && this.#unsentAcks.size > 0) {
      const keys = [...this.#unsentAcks].slice(0, MAILBOX_ACK_IDS_MAX)
      for (const key of keys) {
        this.#unsentAcks.delete(key)
      }

      const ids = keys.map((key) => fromBase64url(key) as Uint8Array)
      this.#socket.send(encodeMail({ kind: 'ack', ids }))
    }
  }
}
