// Verifies the proof that comes with each put. Keys are derived on first use and cached.

import { type KeyRing, keyRing, type PassSecrets } from '../../protocol/core/admission/keys.ts'
import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { cachedHmacKeys, nativeHash } from '../../protocol/core/crypto/webcrypto.ts'
import { mailResource, type Proven, senderSource, verifyProof } from '../../protocol/mail/crypto/put-proof.ts'
import type { MailRefusal, PutRequest } from '../../protocol/mail/frames.ts'
import { MAILBOX_ACCESS_KEYS_MAX } from '../../protocol/mail/mailbox/limits.ts'
import type { AccessRules } from '../../protocol/mail/mailbox/types.ts'
import { subtle } from '../core/native-suite.ts'

/** An edge normally has one origin, and perhaps a few former ones. */
const CACHED_AUDIENCES_MAX = 8

/** Large enough for the owner's access keys and four challenge keys: today's and yesterday's, for the current and the previous secret. */
const CACHED_KEYS_MAX = MAILBOX_ACCESS_KEYS_MAX + 4

const NO_RESOURCE = new Uint8Array()

export class ProofVerifier {
  readonly #hash = nativeHash(subtle, cachedHmacKeys(subtle, CACHED_KEYS_MAX))
  readonly #secrets: PassSecrets
  readonly #mailbox: Uint8Array
  #ring: KeyRing | undefined
  /** The resource that a proof of work for this mailbox must name, by audience. */
  readonly #resources = new BoundedMap<string, Uint8Array>(CACHED_AUDIENCES_MAX)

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
      // Most puts come from contacts, whose proofs do not name a resource.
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
    const resource = await mailResource(this.#hash, audience, this.#mailbox)
    this.#resources.set(key, resource)
    return resource
  }
}
