// Gets keys for a direct connection while ICE is still running, so that it has them when it opens.
//
// The peers already share keys from a handshake. Their key exchange extends those to the connection
// with a *join* and an *accept*, which authenticate the fingerprints of its two *ends*. This
// machine decides when that exchange starts, and how its messages travel: as signals through the
// room until the connection opens, and on the connection afterwards. Normally it goes like this:
//
// 1. Both sides apply the offer and the answer, and announce the connection to the key exchange.
// 2. One side signals a join, and the other signals its accept.
// 3. The first side holds that accept until the connection opens, and then delivers it.
//
// A signal can be lost or slow. So when the connection opens, each side repeats its last signal on
// it, unless the peer has answered. The receiver ignores that repeat if it delivered the original.
//
// Invariants
// 1. The ends never change once they are known. A connection that shows other ends is given up.
// 2. An accept reaches the key exchange only after the connection has opened. We therefore never
//    send data on a connection that cannot carry them yet.

import { equalBytes } from '../../base/bytes.ts'
import type { DropReason } from '../../base/drops.ts'
import type { Machine } from '../../base/machine-interface.ts'
import { readHandshakeType } from '../../session/handshake/layout.ts'

/** What identifies the two ends of a connection. For WebRTC, these are the DTLS fingerprints. */
export interface Ends {
  readonly ours: Uint8Array
  readonly theirs: Uint8Array
}

interface ReceivedMessage {
  readonly kind: 'received'
  readonly bytes: Uint8Array
  readonly via: 'signal' | 'connection'
}

export type BindingInput =
  /** An offer and its answer have been applied. `ends` is undefined if they are ambiguous. */
  | { readonly kind: 'negotiated'; readonly ends: Ends | undefined }
  /** The data channels have opened. `ends` is what the connection shows now. */
  | { readonly kind: 'opened'; readonly ends: Ends | undefined }
  /** The key exchange has a join or an accept for the peer. */
  | { readonly kind: 'send'; readonly bytes: Uint8Array }
  /** The peer has sent a join or an accept. */
  | ReceivedMessage
  /** The key exchange has stopped using this connection. */
  | { readonly kind: 'abandoned' }
  /** The peers may have finished their handshake. */
  | { readonly kind: 'wake' }

export type BindingEffect =
  /** Announce the connection (a *path*) to the key exchange, which then starts or awaits a join. */
  | { readonly kind: 'addPath'; readonly ends: Ends }
  | { readonly kind: 'removePath' }
  | { readonly kind: 'send'; readonly bytes: Uint8Array; readonly via: ReceivedMessage['via'] }
  /** Pass the peer's message to the key exchange. */
  | { readonly kind: 'deliver'; readonly bytes: Uint8Array }
  /** Close the connection, because it cannot be trusted or get keys. The machine ends with it. */
  | { readonly kind: 'giveUp' }
  | { readonly kind: 'drop'; readonly reason: DropReason }

type Phase =
  /** The key exchange does not know the connection. */
  | 'unannounced'
  /** It knows the connection, which is not open yet, so its messages travel as signals. */
  | 'signaling'
  | 'open'

export class BindingMachine implements Machine<BindingInput, BindingEffect> {
  readonly wakeAtMs = undefined
  readonly #isHandshakeDone: () => boolean
  #phase: Phase = 'unannounced'
  #ends: Ends | undefined
  #ourLastSignal: Uint8Array | undefined
  /** The peer's last message. `#deliverIfReady` passes it on after this input or a later one. */
  #heldMessage: ReceivedMessage | undefined
  /** The peer's last signal that we have delivered, kept so that we recognize its repeat. */
  #deliveredSignal: Uint8Array | undefined
  #effects: BindingEffect[] = []

  constructor(isHandshakeDone: () => boolean) {
    this.#isHandshakeDone = isHandshakeDone
  }

  receive(input: BindingInput): readonly BindingEffect[] {
    this.#effects = []
    this.#dispatch(input)
    this.#deliverIfReady()

    return this.#effects
  }

  #dispatch(input: BindingInput): void {
    switch (input.kind) {
      case 'negotiated':
      case 'opened':
        return this.#onNegotiatedOrOpened(input.ends, input.kind === 'opened')
      case 'send':
        return this.#send(input.bytes)
      case 'received':
        return this.#onMessage(input)
      case 'abandoned':
        return this.#onAbandoned()
      case 'wake':
        return
    }
  }

  /**
   * Checks the ends, and advances the phase. The ends are checked after every negotiation, and not
   * only on open. A malicious signaling server could otherwise substitute its own certificate for
   * the DTLS handshake, and restore the peer's before we look.
   */
  #onNegotiatedOrOpened(ends: Ends | undefined, hasOpened: boolean): void {
    const earlier = this.#ends
    if (ends === undefined || (earlier !== undefined && !areSameEnds(ends, earlier))) {
      this.#heldMessage = undefined
      this.#effects.push({ kind: 'drop', reason: 'wrong-peer' }, { kind: 'giveUp' })
      return
    }

    this.#ends = ends

    if (this.#phase === 'unannounced') {
      this.#phase = 'signaling'
      this.#effects.push({ kind: 'addPath', ends })
    }

    if (hasOpened) {
      this.#open()
    }
  }

  #open(): void {
    this.#phase = 'open'

    // Repeat our last signal on the connection, unless the peer has already answered it.
    if (this.#ourLastSignal !== undefined && !this.#isHoldingAccept) {
      this.#send(this.#ourLastSignal)
    }
  }

  #send(bytes: Uint8Array): void {
    if (this.#phase === 'open') {
      this.#effects.push({ kind: 'send', bytes, via: 'connection' })
      return
    }

    if (this.#isHoldingAccept) {
      // The key exchange has not seen the accept, so it retries a join that the peer has.
      if (this.#ourLastSignal !== undefined && equalBytes(bytes, this.#ourLastSignal)) {
        return
      }

      // This is a new message, so the accept that we hold answers an outdated join.
      this.#heldMessage = undefined
    }

    this.#ourLastSignal = bytes

    // The room may overwrite what it sends, so it gets a copy.
    this.#effects.push({ kind: 'send', bytes: bytes.slice(), via: 'signal' })
  }

  #onMessage(message: ReceivedMessage): void {
    if (message.via === 'signal' && this.#phase === 'open') {
      return // The peer repeats its last signal on the connection, so we wait for that.
    }

    if (message.via === 'signal') {
      this.#heldMessage = message
      return
    }

    // The message came over the connection. Only the first such message can repeat a signal.
    const isRepeat =
      this.#deliveredSignal !== undefined && equalBytes(message.bytes, this.#deliveredSignal)
    this.#deliveredSignal = undefined

    if (!isRepeat) {
      this.#heldMessage = message
    }
  }

  /**
   * On an open connection, this is final. Before that, ICE has merely taken longer than the key
   * exchange waits, and the `opened` input will announce the connection again.
   */
  #onAbandoned(): void {
    if (this.#phase === 'open') {
      this.#effects.push({ kind: 'giveUp' })
      return
    }

    this.#phase = 'unannounced'
    this.#ourLastSignal = undefined
    this.#heldMessage = undefined
    this.#effects.push({ kind: 'removePath' })
  }

  /** Passes the held message to the key exchange, if that can use it now. */
  #deliverIfReady(): void {
    const message = this.#heldMessage
    if (message === undefined || this.#phase === 'unannounced') {
      return
    }

    // While the connection is still opening, a message can be too early in two ways:
    // - An accept must wait for the connection (invariant 2).
    // - A join must wait until we have finished the handshake, or the key exchange would drop it.
    const isTooEarly = this.#isHoldingAccept || !this.#isHandshakeDone()
    if (this.#phase === 'signaling' && isTooEarly) {
      return
    }

    this.#heldMessage = undefined

    if (message.via === 'signal') {
      this.#deliveredSignal = message.bytes
    }

    this.#effects.push({ kind: 'deliver', bytes: message.bytes })
  }

  /** True if the peer has answered our join, and we have not passed that answer on yet. */
  get #isHoldingAccept(): boolean {
    return (
      this.#heldMessage !== undefined && readHandshakeType(this.#heldMessage.bytes) === 'accept'
    )
  }
}

/** True for a join or an accept. */
export function isBindingMessage(bytes: Uint8Array): boolean {
  const type = readHandshakeType(bytes)
  return type === 'join' || type === 'accept'
}

function areSameEnds(a: Ends, b: Ends): boolean {
  return equalBytes(a.ours, b.ours) && equalBytes(a.theirs, b.theirs)
}
