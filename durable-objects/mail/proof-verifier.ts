// Checks the proofs of puts. The keys are made at first use and kept.

import { type KeyRing, keyRing, type PassSecrets } from '../../protocol/core/admission/keys.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { keptHmacKeys } from '../../protocol/core/crypto/hmac-keys.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash } from '../../protocol/core/crypto/webcrypto.ts'
import { mailResource, type Proven, senderSource, verifyProof } from '../../protocol/mail/crypto/put-proof.ts'
import type { MailRefusal } from '../../protocol/mail/frame-types.ts'
import type { PutRequest } from '../../protocol/mail/frames.ts'
import { MAILBOX_ACCESS_KEYS_MAX } from '../../protocol/mail/mailbox/limits.ts'
import type { AccessRules } from '../../protocol/mail/mailbox/types.ts'

/** Origins of one edge: its own, and perhaps an old name. */
const AUDIENCES_KEPT_MAX = 8

/** The owner's access keys, and the keys for challenges of today and yesterday, of the current and the previous secret. */
const KEYS_KEPT_MAX = MAILBOX_ACCESS_KEYS_MAX + 4

const subtle = crypto.subtle as unknown as Subtle
const NO_RESOURCE = new Uint8Array()

export class ProofVerifier {
  readonly #hash = nativeHash(subtle, keptHmacKeys(subtle, KEYS_KEPT_MAX))
  readonly #secrets: PassSecrets
  readonly #mailbox: Uint8Array
  #ring: KeyRing | undefined
  /** The resource of proofs of work for this mailbox, by audience. */
  readonly #resources = new Map<string, Uint8Array>()

  constructor(secrets: PassSecrets, mailbox: Uint8Array) {
    this.#secrets = secrets
    this.#mailbox = mailbox
  }

  /** `address` is the keyed hash of the sender's network address, or undefined if addresses are not limited. */
  async verify(
    request: PutRequest,
    audience: Uint8Array,
    address: string | undefined,
    rules: AccessRules,
  ): Promise<Proven | MailRefusal> {
    this.#ring ??= await keyRing(this.#hash, this.#secrets)
    const context = {
      hash: this.#hash,
      ring: this.#ring,
      mailbox: this.#mailbox,
      // Most puts are from contacts and do not need it.
      resource: request.proof.kind === 'proofOfWork' ? await this.#resource(audience) : NO_RESOURCE,
    }
    const proven = await verifyProof(context, request, rules, Date.now())
    if (typeof proven === 'string' || proven.sender === 'contact') return proven
    return { ...proven, source: await senderSource(this.#hash, this.#mailbox, address) }
  }

  async #resource(audience: Uint8Array): Promise<Uint8Array> {
    const key = toBase64url(audience)
    const known = this.#resources.get(key)
    if (known !== undefined) return known
    const made = await mailResource(this.#hash, audience, this.#mailbox)
    for (const old of this.#resources.keys())
      if (this.#resources.size >= AUDIENCES_KEPT_MAX) this.#resources.delete(old)
    this.#resources.set(key, made)
    return made
  }
}
