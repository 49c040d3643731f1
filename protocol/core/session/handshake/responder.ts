// The responder's side of the three-message handshake. It answers M1 with M2, and learns who the
// initiator is from M3. Until then the initiator is unauthenticated, so the host's `admits`
// callback limits how many M1 messages are answered.
//
// `h1` to `h4` are the hashes of the transcript after each step. A *box* is a peer's public key and
// its signature over the transcript, encrypted.

import { concat, equalBytes } from '../../base/bytes.ts'
import type { Suite } from '../../crypto/suite.ts'
import { derivePeerId, type Signer } from '../../identity/keys.ts'
import { type Binding, encodeBinding } from './channel-binding.ts'
import { RANDOM_BYTES } from './header.ts'
import { boxKeys, type HandshakeSecrets, wipeRemainingKeys, ZERO_NONCE } from './key-schedule.ts'
import { INITIATOR_CONTEXT, PROTOCOL_NAME, RESPONDER_CONTEXT } from './labels.ts'
import { readAuth, readM1, readM3, writeAuth, writeM2Prefix } from './layout.ts'
import { wipe } from './secrets.ts'
import { type Dropped, dropped, makeSession, type Session } from './session.ts'

export interface ResponderOptions {
  readonly identity: Signer
  readonly binding: Binding
  /** Called before any public-key operation. Return false to drop the handshake. */
  readonly admits?: () => boolean
}

export type ResponderResult =
  /** Also returned when the peer repeats its M1 because our M2 was lost. */
  | { readonly kind: 'answer'; readonly m2: Uint8Array }
  | { readonly kind: 'established'; readonly session: Session }
  | Dropped

/** We have sent M2, and are waiting for M3. */
interface Answered {
  readonly kind: 'answered'
  readonly m1: Uint8Array
  readonly m2: Uint8Array
  readonly h3: Uint8Array
  readonly keys: HandshakeSecrets
}

type State = { readonly kind: 'listening' } | Answered | { readonly kind: 'closed' }

export class Responder {
  readonly #suite: Suite
  readonly #options: ResponderOptions
  readonly #binding: Uint8Array
  #state: State = { kind: 'listening' }

  static async listen(suite: Suite, options: ResponderOptions): Promise<Responder> {
    return new Responder(suite, options, await encodeBinding(suite.hash, options.binding))
  }

  private constructor(suite: Suite, options: ResponderOptions, binding: Uint8Array) {
    this.#suite = suite
    this.#options = options
    this.#binding = binding
  }

  /** Handles a message from the peer. Invalid input results in a drop, never in a rejection. */
  async receive(bytes: Uint8Array): Promise<ResponderResult> {
    const received = bytes.slice()
    const box = readM3(received)
    return box === undefined ? this.#receiveM1(received) : this.#receiveM3(box)
  }

  /** Erases the remaining secrets. */
  close(): void {
    if (this.#state.kind === 'answered') {
      wipeRemainingKeys(this.#state.keys)
    }

    this.#state = { kind: 'closed' }
  }

  async #receiveM1(received: Uint8Array): Promise<ResponderResult> {
    const state = this.#state
    const publicKey = readM1(received)
    if (publicKey === undefined) {
      return dropped('malformed')
    }

    // The initiator repeats M1 if our M2 was lost. It must get the same M2 again.
    if (state.kind === 'answered' && equalBytes(received, state.m1)) {
      return { kind: 'answer', m2: state.m2 }
    }

    if (state.kind !== 'listening') {
      return dropped('unexpected')
    }

    const { hash, kem, aead } = this.#suite
    if (this.#options.admits?.() === false) {
      return dropped('rate-limited')
    }

    // Agree on a shared secret, using the initiator's ephemeral key.
    const [encapsulated, h1] = await Promise.all([
      kem.encapsulate(publicKey),
      hash.sha256(PROTOCOL_NAME, this.#binding, received),
    ])
    if (encapsulated === undefined) {
      return dropped('not-a-key')
    }

    // Derive the keys and sign the transcript. Then encrypt that proof as our box.
    const m2Prefix = writeM2Prefix(this.#suite.random(RANDOM_BYTES), encapsulated.ciphertext)
    const h2 = await hash.sha256(h1, m2Prefix)
    const [keys, content] = await Promise.all([
      boxKeys(hash, encapsulated.sharedSecret, h2),
      this.#createBoxContent(h2),
    ])
    wipe(encapsulated.sharedSecret)

    const boxKey = await aead.key(keys.responder)
    const box = await boxKey.seal(ZERO_NONCE, h2, content)
    wipe(keys.responder)

    const m2 = concat([m2Prefix, box])
    const h3 = await hash.sha256(h2, box)

    // Another M1 may have been answered during the awaits. The first one wins.
    if (this.#state !== state) {
      wipeRemainingKeys(keys)
      return dropped('unexpected')
    }

    this.#state = { kind: 'answered', m1: received, m2, h3, keys }
    return { kind: 'answer', m2 }
  }

  /** Returns the content of our box: our public key, and our signature over the transcript. */
  async #createBoxContent(h2: Uint8Array): Promise<Uint8Array> {
    const { key } = this.#options.identity
    const signature = await key.sign(RESPONDER_CONTEXT, concat([h2, key.publicKey]))
    return writeAuth({ publicKey: key.publicKey, signature })
  }

  async #receiveM3(box: Uint8Array): Promise<ResponderResult> {
    const state = this.#state
    if (state.kind !== 'answered') {
      return dropped('unexpected')
    }

    const { hash, aead, signatures } = this.#suite
    const { h3, keys } = state

    const boxKey = await aead.key(keys.initiator)
    const content = await boxKey.open(ZERO_NONCE, h3, box)
    if (content === undefined) {
      return dropped('unopened')
    }

    // The box tells us who the initiator is, and the signature proves it.
    const auth = readAuth(content)
    const peer = await derivePeerId(hash, auth.publicKey)
    const signed = concat([h3, auth.publicKey])
    const [isSigned, h4] = await Promise.all([
      signatures.verify(auth.publicKey, INITIATOR_CONTEXT, signed, auth.signature),
      hash.sha256(h3, box),
    ])
    if (!isSigned) {
      return dropped('signature')
    }

    // Another M3 may have finished the handshake meanwhile.
    if (this.#state !== state) {
      return dropped('unexpected')
    }

    this.#state = { kind: 'closed' }
    wipe(keys.initiator)

    const session = await makeSession(hash, keys.master, h4, { role: 'responder', peer })
    return { kind: 'established', session }
  }
}
