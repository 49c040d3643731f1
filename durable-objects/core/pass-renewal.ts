// Renews the passes of peers that are connected to a room or mailbox. The new pass has the same capabilities as the old one, whose grant is
// stored in the socket's attachment.

import { type EdgeKeys, keyRing, type PassSecrets } from '../../protocol/core/admission/keys.ts'
import { PASS_LIFETIME_MS } from '../../protocol/core/admission/limits.ts'
import { mintGranted } from '../../protocol/core/admission/pass.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash } from '../../protocol/core/crypto/webcrypto.ts'
import { FRAME } from '../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../protocol/core/wire/frames.ts'

export class PassRenewal {
  readonly #secrets: PassSecrets
  /** Derived when the first pass is renewed. */
  #keys: EdgeKeys | undefined

  constructor(secrets: PassSecrets) {
    this.#secrets = secrets
  }

  /** Returns the response to a `passWanted` frame: a new pass, or a refusal if the edge has no valid secret. */
  async answer(subject: Uint8Array, grant: Uint8Array): Promise<Uint8Array> {
    try {
      return encode({ kind: 'pass', pass: await this.#newPass(subject, grant) })
    } catch {
      return encode({
        kind: 'refusal',
        code: 'misconfigured',
        refusedType: FRAME.passWanted,
        retryAfterMs: 0,
      })
    }
  }

  async #newPass(subject: Uint8Array, grant: Uint8Array): Promise<string> {
    const hash = nativeHash(crypto.subtle as unknown as Subtle)
    this.#keys ??= (await keyRing(hash, this.#secrets)).current
    return mintGranted(hash, this.#keys, subject, grant, Date.now() + PASS_LIFETIME_MS)
  }
}
