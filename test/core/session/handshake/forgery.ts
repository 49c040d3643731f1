// Builds the handshake messages of an attacker that knows the protocol, has its own keys, and can
// modify any byte between two peers. The messages are valid in every respect that the attacker
// controls, so each test reaches the one check that it targets.

import { concat } from '../../../../protocol/core/base/bytes.ts'
import type { KemKeyPair, Suite } from '../../../../protocol/core/crypto/suite.ts'
import {
  type Binding,
  encodeBinding,
} from '../../../../protocol/core/session/handshake/channel-binding.ts'
import { writeM1 } from '../../../../protocol/core/session/handshake/header.ts'
import { boxKeys, ZERO_NONCE } from '../../../../protocol/core/session/handshake/key-schedule.ts'
import { PROTOCOL_NAME } from '../../../../protocol/core/session/handshake/labels.ts'
import {
  type Auth,
  readM1,
  readM2,
  writeAuth,
  writeM2Prefix,
  writeM3,
} from '../../../../protocol/core/session/handshake/layout.ts'

/** Creates a proof of identity for the given transcript. */
export type Claim = (transcript: Uint8Array) => Promise<Auth>

async function hashTranscript(suite: Suite, m1: Uint8Array, binding: Binding): Promise<Uint8Array> {
  return suite.hash.sha256(PROTOCOL_NAME, await encodeBinding(suite.hash, binding), m1)
}

export async function forgedM2(
  suite: Suite,
  m1: Uint8Array,
  binding: Binding,
  claim: Claim,
): Promise<Uint8Array> {
  const encapsulated = await suite.kem.encapsulate(readM1(m1) ?? new Uint8Array())
  if (encapsulated === undefined) {
    throw new Error('the M1 contains no valid public key')
  }

  const m2Prefix = writeM2Prefix(suite.random(32), encapsulated.ciphertext)
  const h2 = await suite.hash.sha256(await hashTranscript(suite, m1, binding), m2Prefix)
  const keys = await boxKeys(suite.hash, encapsulated.sharedSecret, h2)
  const content = writeAuth(await claim(h2))

  const boxKey = await suite.aead.key(keys.responder)
  return concat([m2Prefix, await boxKey.seal(ZERO_NONCE, h2, content)])
}

/**
 * An initiator that claims a false identity. It creates its own M1, so it can decrypt the M2 that
 * it receives.
 */
export class Forger {
  readonly m1: Uint8Array
  readonly #suite: Suite
  readonly #binding: Binding
  readonly #pair: KemKeyPair

  static async dialling(suite: Suite, binding: Binding): Promise<Forger> {
    const pair = await suite.kem.keyPair(suite.random(32))
    const m1 = writeM1(suite.random(32), pair.publicKey)
    return new Forger(suite, binding, pair, m1)
  }

  private constructor(suite: Suite, binding: Binding, pair: KemKeyPair, m1: Uint8Array) {
    this.#suite = suite
    this.#binding = binding
    this.#pair = pair
    this.m1 = m1
  }

  /** Returns the transcripts, the keys and the decrypted content. */
  async read(bytes: Uint8Array) {
    const m2 = readM2(bytes)
    if (m2 === undefined) {
      throw new Error('the bytes are not a valid M2')
    }

    const { hash, aead } = this.#suite
    const secret = await this.#pair.decapsulate(m2.ciphertext)
    const h2 = await hash.sha256(
      await hashTranscript(this.#suite, this.m1, this.#binding),
      m2.prefix,
    )
    const keys = await boxKeys(hash, secret ?? new Uint8Array(), h2)
    const boxKey = await aead.key(keys.responder)
    const content = await boxKey.open(ZERO_NONCE, h2, m2.box)

    return { h2, h3: await hash.sha256(h2, m2.box), keys, content }
  }

  async m3(m2: Uint8Array, content: (h3: Uint8Array) => Promise<Uint8Array>): Promise<Uint8Array> {
    const { h3, keys } = await this.read(m2)
    const boxKey = await this.#suite.aead.key(keys.initiator)
    return writeM3(await boxKey.seal(ZERO_NONCE, h3, await content(h3)))
  }

  claiming(m2: Uint8Array, claim: Claim): Promise<Uint8Array> {
    return this.m3(m2, async (h3) => writeAuth(await claim(h3)))
  }
}
