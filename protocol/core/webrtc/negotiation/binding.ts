// Binds one direct connection to its link while ICE is still running, so that the connection has
// its keys when it opens.
//
// The key exchange adds a path with a *join* and an *accept*, which authenticate the fingerprints
// of both ends. This machine decides when that exchange starts, and how its messages travel: as
// *signals* through the room until the connection opens, and on the connection afterwards. The
// *link* is the encrypted channel between the two peers, and a *path* is one of its routes.
//
// Invariants
// 1. The ends never change once they are known. A connection that shows other ends is given up.
// 2. An accept reaches the key exchange only after the connection has opened. The link therefore
//    never sends records on a connection that cannot carry them yet.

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
  | { readonly kind: 'described'; readonly ends: Ends | undefined }
  /** The data channels have opened. `ends` is what the connection shows now. */
  | { readonly kind: 'opened'; readonly ends: Ends | undefined }
  /** The key exchange has a join or an accept for the peer. */
  | { readonly kind: 'send'; readonly bytes: Uint8Array }
  /** The peer has sent a join or an accept. */
  | ReceivedMessage
  /** The key exchange has stopped using this path. */
  | { readonly kind: 'abandoned' }
  /** The link may have finished its handshake. */
  | { readonly kind: 'wake' }

export type BindingEffect =
  /** Announce the connection to the key exchange, which then starts or awaits a join. */
  | { readonly kind: 'addPath'; readonly ends: Ends }
  | { readonly kind: 'removePath' }
  | { readonly kind: 'send'; readonly bytes: Uint8Array; readonly via: ReceivedMessage['via'] }
  /** Pass the peer's message to the key exchange. */
  | { readonly kind: 'deliver'; readonly bytes: Uint8Array }
  /** Close the connection, because it cannot be trusted or cannot get keys. */
  | { readonly kind: 'giveUp' }
  | { readonly kind: 'drop'; readonly reason: DropReason }

export class BindingMachine implements Machine<BindingInput, BindingEffect> {
  readonly wakeAtMs = undefined
  readonly #hasSession: () => boolean
  #ends: Ends | undefined
  #isPathAdded = false
  #isOpen = false
  /** Our last signal. It is repeated when the connection opens, in case it is lost or slow. */
  #lastSignal: Uint8Array | undefined
  /** The peer's last message, which we hold until the key exchange can use it. */
  #heldMessage: ReceivedMessage | undefined
  /** A signal that we have delivered, and that the peer may repeat on the connection. */
  #expectedCopy: Uint8Array | undefined
  #effects: BindingEffect[] = []

  constructor(hasSession: () => boolean) {
    this.#hasSession = hasSession
  }

  receive(input: BindingInput): readonly BindingEffect[] {
    this.#effects = []
    this.#dispatch(input)
    this.#deliverIfReady()

    return this.#effects
  }

  #dispatch(input: BindingInput): void {
    switch (input.kind) {
      case 'described':
        this.#checkEndsAndAddPath(input.ends)
        return
      case 'opened':
        return this.#onOpened(input.ends)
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
   * Checks that the ends are the same as before, and adds the path if necessary. Returns false if
   * the connection was given up. Checking only on open would not be enough, because an edge could
   * put its own certificate in for the DTLS handshake, and then restore the peer's.
   */
  #checkEndsAndAddPath(ends: Ends | undefined): boolean {
    this.#ends ??= ends

    const isUnchanged = ends !== undefined && areSameEnds(ends, this.#ends ?? ends)
    if (!isUnchanged) {
      this.#heldMessage = undefined
      this.#effects.push({ kind: 'drop', reason: 'wrong-peer' }, { kind: 'giveUp' })
      return false
    }

    if (!this.#isPathAdded) {
      this.#isPathAdded = true
      this.#effects.push({ kind: 'addPath', ends })
    }

    return true
  }

  #onOpened(ends: Ends | undefined): void {
    if (!this.#checkEndsAndAddPath(ends)) {
      return
    }

    this.#isOpen = true

    // Repeat our last signal on the connection, unless the peer has already answered it.
    if (this.#lastSignal !== undefined && !this.#isHoldingAccept) {
      this.#send(this.#lastSignal)
    }
  }

  #send(bytes: Uint8Array): void {
    if (this.#isOpen) {
      this.#effects.push({ kind: 'send', bytes, via: 'connection' })
      return
    }

    if (this.#isHoldingAccept) {
      // The key exchange repeats its join because we have not passed on the answer.
      if (this.#lastSignal !== undefined && equalBytes(bytes, this.#lastSignal)) {
        return
      }

      // This is a new message, so the accept that we hold answers an outdated join.
      this.#heldMessage = undefined
    }

    this.#lastSignal = bytes

    // The room takes ownership of what it sends.
    this.#effects.push({ kind: 'send', bytes: bytes.slice(), via: 'signal' })
  }

  #onMessage(message: ReceivedMessage): void {
    if (message.via === 'signal') {
      // Once the connection is open, the peer repeats its last signal there.
      if (!this.#isOpen) {
        this.#heldMessage = message
      }

      return
    }

    // Ignore the peer's repetition of a signal that we have already delivered.
    const isCopy = this.#expectedCopy !== undefined && equalBytes(message.bytes, this.#expectedCopy)
    this.#expectedCopy = undefined

    if (!isCopy) {
      this.#heldMessage = message
    }
  }

  /** ICE may take longer than the key exchange waits, so we start again when it has finished. */
  #onAbandoned(): void {
    if (this.#isOpen) {
      this.#effects.push({ kind: 'giveUp' })
      return
    }

    this.#isPathAdded = false
    this.#lastSignal = undefined
    this.#heldMessage = undefined
    this.#effects.push({ kind: 'removePath' })
  }

  /** A join often arrives while we are still verifying the handshake's last message. */
  #deliverIfReady(): void {
    const message = this.#heldMessage
    if (message === undefined || !this.#isPathAdded) {
      return
    }

    // Before the connection opens, an accept must wait (invariant 2), and a join needs a session.
    const mustWait = !this.#isOpen && (this.#isHoldingAccept || !this.#hasSession())
    if (mustWait) {
      return
    }

    this.#heldMessage = undefined

    if (message.via === 'signal') {
      this.#expectedCopy = message.bytes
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
