// Checks for relay-mailbox.ts that a sender may write to the mailbox. The HMAC keys that this needs
// are derived on first use and cached.
//
// A *put* is a request to store one envelope (an encrypted message), and comes with a proof. A
// *contact* has been given one of the owner's access keys, and proves that with a MAC. A *stranger*
// must solve a challenge from the edge as a proof of work.

import type { KeyRing } from '../../protocol/core/admission/keys.ts'
import { keyRing, type PassSecrets } from '../../protocol/core/admission/pass-secret.ts'
import { cachedHmacKeys, nativeHash } from '../../protocol/core/crypto/webcrypto.ts'
import { verifyProof } from '../../protocol/mail/crypto/put-proof.ts'
import { senderSource } from '../../protocol/mail/crypto/sender-source.ts'
import { MAILBOX_ACCESS_KEYS_MAX } from '../../protocol/mail/mailbox/limits.ts'
import type { AccessRules } from '../../protocol/mail/mailbox/owner-store.ts'
import type { Put, PutContext } from '../../protocol/mail/mailbox/types.ts'
import {
  isMailRefusal,
  type MailRefusal,
  type PutRequest,
} from '../../protocol/mail/put-request.ts'
import { subtle } from '../core/native-suite.ts'

/**
 * The key cache is large enough for the owner's access keys and four challenge keys: today's and
 * yesterday's, for the current and the previous secret.
 */
const CACHED_KEYS_MAX = MAILBOX_ACCESS_KEYS_MAX + 4

export class ProofVerifier {
  readonly #hash = nativeHash(subtle, cachedHmacKeys(subtle, CACHED_KEYS_MAX))
  readonly #secrets: PassSecrets
  readonly #mailbox: Uint8Array
  #ring: KeyRing | undefined

  constructor(secrets: PassSecrets, mailbox: Uint8Array) {
    this.#secrets = secrets
    this.#mailbox = mailbox
  }

  /**
   * Verifies a batch in order, and returns the puts that have passed. It stops at a request that
   * could not be decoded, at the first refusal, and after the first proof of work.
   */
  async verify(
    requests: readonly (PutRequest | undefined)[],
    { audience, addressHash }: PutContext,
    rules: AccessRules,
  ): Promise<{ readonly puts: readonly Put[]; readonly refusal?: MailRefusal }> {
    this.#ring ??= await keyRing(this.#hash, this.#secrets)
    const context = { hash: this.#hash, ring: this.#ring, mailbox: this.#mailbox, audience }
    const puts: Put[] = []

    for (const request of requests) {
      if (request === undefined) {
        break
      }

      const result = await verifyProof(context, request, rules, Date.now())
      if (isMailRefusal(result)) {
        return { puts, refusal: result }
      }

      const { id, sender } = result
      const { priority, ttlS, envelope } = request

      // Strangers are also limited per network address, for which `source` stands.
      const source =
        sender === 'stranger'
          ? await senderSource(this.#hash, this.#mailbox, addressHash)
          : undefined
      puts.push({ id, sender, source, priority, ttlMs: ttlS * 1_000, envelope })

      // One request must not make us verify many proofs of work.
      if (sender === 'stranger') {
        break
      }
    }

    return { puts }
  }
}
