// The initiator's side of the three-message handshake. It sends M1, verifies the responder's M2,
// and replies with M3. The cheapest checks run first. The initiator reveals its identity only after
// it has confirmed that the responder is the intended peer.
//
// `h1` to `h4` are the hashes of the transcript after each step. A *box* is a peer's public key and
// its signature over the transcript, encrypted. A *hello* is an M1 together with its secret key.

import { concat, equalBytes } from '../../base/bytes.ts'
import { SIZES, type Suite } from '../../crypto/suite.ts'
import { isKeyOf, type Signer } from '../../identity/keys.ts'
import { type Binding, encodeBinding } from './channel-binding.ts'
import { type Hello, makeHello, type SecretKey } from './hello.ts'
import { boxKeys, type HandshakeSecrets, wipeRemainingKeys, ZERO_NONCE } from './key-schedule.ts'
import { INITIATOR_CONTEXT, PROTOCOL_NAME, RESPONDER_CONTEXT } from './labels.ts'
import { type Auth, type M2, readAuth, readM2, writeAuth, writeM3 } from './layout.ts'
import { wipe } from './secrets.ts'
import { type Dropped, dropped, eraseSession, makeSession, type Session } from './session.ts'

export interface InitiatorOptions {
  readonly identity: Signer
  /** The PeerId of the other peer, as 32 bytes. */
  readonly peer: Uint8Array
  readonly binding: Binding
  /** A hello that the peer has already received. By default, a new one is created. */
  readonly hello?: Hello | undefined
}

export type InitiatorResult =
  | { readonly kind: 'established'; readonly m3: Uint8Array; readonly session: Session }
  /** The peer repeated its M2, because our M3 was lost. */
  | { readonly kind: 'again'; readonly m3: Uint8Array }
  | Dropped

type State =
  | { readonly kind: 'awaitingM2'; readonly secret: SecretKey }
  | { readonly kind: 'established'; readonly m2: Uint8Array; readonly m3: Uint8Array }
  | { readonly kind: 'closed' }

/** An M2 whose box has been decrypted, but whose signature has not been verified yet. */
interface DecryptedM2 {
  readonly kind: 'decrypted'
  readonly keys: HandshakeSecrets
  readonly h2: Uint8Array
  readonly auth: Auth
}

/** Our proof of identity, which only the intended peer can decrypt. */
interface Proof {
  readonly h3: Uint8Array
  readonly signature: Uint8Array
}

export class Initiator {
  /** The first message. The host sends it, and repeats it until an answer arrives. */
  readonly m1: Uint8Array
  readonly #suite: Suite
  /** Excludes the hello, whose key pair must not outlive the state `awaitingM2`. */
  readonly #options: Pick<InitiatorOptions, 'identity' | 'peer'>
  readonly #h1: Promise<Uint8Array>
  #state: State

  static async start(suite: Suite, options: InitiatorOptions): Promise<Initiator> {
    const { identity, peer } = options
    if (peer.length !== SIZES.hash) {
      throw new RangeError('a peer id must have 32 bytes')
    }

    const [binding, { m1, secret }] = await Promise.all([
      encodeBinding(suite.hash, options.binding),
      options.hello ? copyHello(options.hello) : makeHello(suite),
    ])

    // We do not await the hash, so that M1 can be sent sooner. If it fails, `receive` reports that.
    const h1 = suite.hash.sha256(PROTOCOL_NAME, binding, m1)
    h1.catch(() => {})

    return new Initiator(suite, { identity, peer: peer.slice() }, m1, h1, secret)
  }

  private constructor(
    suite: Suite,
    options: Pick<InitiatorOptions, 'identity' | 'peer'>,
    m1: Uint8Array,
    h1: Promise<Uint8Array>,
    secret: SecretKey,
  ) {
    this.#suite = suite
    this.#options = options
    this.m1 = m1
    this.#h1 = h1
    this.#state = { kind: 'awaitingM2', secret }
  }

  /** Handles a message from the peer. Invalid input results in a drop, never in a rejection. */
  async receive(bytes: Uint8Array): Promise<InitiatorResult> {
    const state = this.#state
    if (state.kind === 'established' && equalBytes(bytes, state.m2)) {
      return { kind: 'again', m3: state.m3 }
    }

    // Copy the message, because the caller may reuse its buffer while we await.
    const received = bytes.slice()
    const m2 = readM2(received)
    if (m2 === undefined) {
      return dropped('malformed')
    }

    if (state.kind !== 'awaitingM2') {
      return dropped('unexpected')
    }

    const decrypted = await this.#decryptM2(m2, state.secret)
    if (decrypted.kind === 'drop') {
      return decrypted
    }

    const { keys, h2, auth } = decrypted
    const isIntendedPeer = await isKeyOf(this.#suite.hash, this.#options.peer, auth.publicKey)
    if (!isIntendedPeer) {
      wipeRemainingKeys(keys)
      return dropped('wrong-peer')
    }

    // Verify the peer's signature and create ours in parallel. Our signature is sent only if the
    // peer's signature is valid.
    const [isSigned, proof] = await Promise.all([
      this.#verify(auth, h2),
      this.#signTranscript(m2, h2),
    ])
    if (!isSigned) {
      wipeRemainingKeys(keys)
      return dropped('signature')
    }

    const { m3, session } = await this.#createM3AndSession(keys, proof)

    // Another message may have been handled during the awaits. The first valid answer wins.
    if (this.#state !== state) {
      eraseSession(session)
      return dropped('unexpected')
    }

    wipe(state.secret.seed)
    this.#state = { kind: 'established', m2: received, m3 }
    return { kind: 'established', m3, session }
  }

  /** Erases the remaining secrets. */
  close(): void {
    if (this.#state.kind === 'awaitingM2') {
      wipe(this.#state.secret.seed)
    }

    this.#state = { kind: 'closed' }
  }

  /** Derives the handshake's keys from M2, and decrypts the responder's box. */
  async #decryptM2(m2: M2, secret: SecretKey): Promise<DecryptedM2 | Dropped> {
    const { hash, aead } = this.#suite
    const [sharedSecret, h2] = await Promise.all([
      secret.pair.decapsulate(m2.ciphertext),
      this.#h1.then((h1) => hash.sha256(h1, m2.prefix)),
    ])
    if (sharedSecret === undefined) {
      return dropped('not-a-key')
    }

    const keys = await boxKeys(hash, sharedSecret, h2)
    const boxKey = await aead.key(keys.responder)
    const content = await boxKey.open(ZERO_NONCE, h2, m2.box)
    wipe(sharedSecret, keys.responder)

    if (content === undefined) {
      wipeRemainingKeys(keys)
      return dropped('unopened')
    }

    return { kind: 'decrypted', keys, h2, auth: readAuth(content) }
  }

  /** Verifies the responder's signature over the transcript. */
  #verify({ publicKey, signature }: Auth, h2: Uint8Array): Promise<boolean> {
    const signed = concat([h2, publicKey])
    return this.#suite.signatures.verify(publicKey, RESPONDER_CONTEXT, signed, signature)
  }

  /** Signs the transcript, which by now includes the responder's box. */
  async #signTranscript(m2: M2, h2: Uint8Array): Promise<Proof> {
    const { key } = this.#options.identity
    const h3 = await this.#suite.hash.sha256(h2, m2.box)
    const signature = await key.sign(INITIATOR_CONTEXT, concat([h3, key.publicKey]))
    return { h3, signature }
  }

  /** Encrypts our proof as M3, and derives the session. */
  async #createM3AndSession(keys: HandshakeSecrets, { h3, signature }: Proof) {
    const { hash, aead } = this.#suite
    const { identity, peer } = this.#options

    const content = writeAuth({ publicKey: identity.key.publicKey, signature })
    const boxKey = await aead.key(keys.initiator)
    const box = await boxKey.seal(ZERO_NONCE, h3, content)
    wipe(keys.initiator)

    const h4 = await hash.sha256(h3, box)
    const session = await makeSession(hash, keys.master, h4, { role: 'initiator', peer })
    return { m3: writeM3(box), session }
  }
}

/**
 * Copies the secret key, because several handshakes share one `Hello`, and whoever created it may
 * erase the key at any time.
 */
function copyHello({ m1, secret }: Hello): Hello {
  return { m1, secret: { ...secret, seed: secret.seed.slice() } }
}
