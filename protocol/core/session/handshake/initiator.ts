// The initiator's side of the three-message handshake. It sends M1, verifies the responder's M2,
// and replies with M3. The cheapest checks run first. The initiator reveals its identity only after
// it has confirmed that the responder is the intended peer.

import { concat, equalBytes } from '../../base/bytes.ts'
import { SIZES, type Suite } from '../../crypto/suite.ts'
import { type Identity, isKeyOf } from '../../identity/keys.ts'
import { type Binding, encodeBinding } from './channel-binding.ts'
import { type Hello, makeHello, type SecretKey } from './hello.ts'
import {
  type BoxKeys,
  boxKeys,
  NAME,
  NONCE_0,
  SIGN_INITIATOR,
  SIGN_RESPONDER,
  wipe,
} from './key-schedule.ts'
import { type Auth, type M2, readAuth, readM2, writeAuth, writeM3 } from './layout.ts'
import { type Dropped, dropped, eraseSession, makeSession, type Session } from './session.ts'

/**
 * Copies the secret key, because several handshakes share one `Hello`, and whoever created it may
 * erase the key at any time.
 */
function copyOf({ m1, secret }: Hello): Hello {
  return { m1, secret: { ...secret, seed: secret.seed.slice() } }
}

export interface InitiatorOptions {
  readonly identity: Identity
  /** The PeerId of the other peer, as 32 bytes. */
  readonly peer: Uint8Array
  readonly binding: Binding
  /** A hello that the peer has already received. By default, a new one is created. */
  readonly hello?: Hello | undefined
}

export type InitiatorAnswer =
  | { readonly kind: 'established'; readonly m3: Uint8Array; readonly session: Session }
  /** The peer repeated its M2, because our M3 was lost. */
  | { readonly kind: 'again'; readonly m3: Uint8Array }
  | Dropped

type State =
  | { readonly kind: 'dialled'; readonly secret: SecretKey }
  | { readonly kind: 'established'; readonly m2: Uint8Array; readonly m3: Uint8Array }
  | { readonly kind: 'closed' }

interface Opened {
  readonly keys: BoxKeys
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
  /** Excludes the hello, whose key pair must not outlive the state `dialled`. */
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
      options.hello ? copyOf(options.hello) : makeHello(suite),
    ])
    const h1 = suite.hash.sha256(NAME, binding, m1) // Not awaited, so that M1 can be sent sooner.
    h1.catch(() => {}) // `receive` reports the failure.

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
    this.#state = { kind: 'dialled', secret }
  }

  /** Handles a message from the peer. Invalid input results in a drop, never in a rejection. */
  async receive(bytes: Uint8Array): Promise<InitiatorAnswer> {
    const state = this.#state
    if (state.kind === 'established' && equalBytes(bytes, state.m2)) {
      return { kind: 'again', m3: state.m3 }
    }

    const received = bytes.slice()
    const m2 = readM2(received)
    if (m2 === undefined) {
      return dropped('malformed')
    }

    if (state.kind !== 'dialled') {
      return dropped('unexpected')
    }

    const opened = await this.#open(m2, state.secret)
    if ('kind' in opened) {
      return opened
    }

    const { keys, h2, auth } = opened
    const peer = await isKeyOf(this.#suite.hash, this.#options.peer, auth.publicKey)

    // Verify the peer's signature and create ours in parallel. Our signature is sent only if the
    // peer's signature is valid.
    const [good, proof] = peer
      ? await Promise.all([this.#isSigned(auth, h2), this.#prove(m2, h2)])
      : [false, undefined]
    if (!good || proof === undefined) {
      wipe(keys.initiator, keys.master)
      return dropped(peer ? 'signature' : 'wrong-peer')
    }

    const { m3, session } = await this.#answer(opened, proof)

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
    if (this.#state.kind === 'dialled') {
      wipe(this.#state.secret.seed)
    }

    this.#state = { kind: 'closed' }
  }

  async #open(m2: M2, secret: SecretKey): Promise<Opened | Dropped> {
    const { hash, aead } = this.#suite
    const [sharedSecret, h2] = await Promise.all([
      secret.pair.decapsulate(m2.ciphertext),
      this.#h1.then((h1) => hash.sha256(h1, m2.covered)),
    ])
    if (sharedSecret === undefined) {
      return dropped('not-a-key')
    }

    const keys = await boxKeys(hash, sharedSecret, h2)
    const content = await (await aead.key(keys.responder)).open(NONCE_0, h2, m2.box)
    wipe(sharedSecret, keys.responder)

    if (content !== undefined) {
      return { keys, h2, auth: readAuth(content) }
    }

    wipe(keys.initiator, keys.master)
    return dropped('unopened')
  }

  /** Verifies the responder's signature over the transcript. */
  #isSigned({ publicKey, signature }: Auth, h2: Uint8Array): Promise<boolean> {
    return this.#suite.signatures.verify(
      publicKey,
      SIGN_RESPONDER,
      concat([h2, publicKey]),
      signature,
    )
  }

  async #prove(m2: M2, h2: Uint8Array): Promise<Proof> {
    const { key } = this.#options.identity
    const h3 = await this.#suite.hash.sha256(h2, m2.box)
    return { h3, signature: await key.sign(SIGN_INITIATOR, concat([h3, key.publicKey])) }
  }

  async #answer({ keys }: Opened, { h3, signature }: Proof) {
    const { hash, aead } = this.#suite
    const { identity, peer } = this.#options
    const content = writeAuth({ publicKey: identity.key.publicKey, signature })
    const box = await (await aead.key(keys.initiator)).seal(NONCE_0, h3, content)
    wipe(keys.initiator)

    const h4 = await hash.sha256(h3, box)
    const session = await makeSession(hash, keys.master, h4, { role: 'initiator', peer })
    return { m3: writeM3(box), session }
  }
}
