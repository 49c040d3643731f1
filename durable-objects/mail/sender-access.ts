// Decides who may write to a mailbox. The owner sets the rules, and each put carries a proof that
// its sender meets them (protocol/mail/crypto/put-proof.ts).

import type { KeyRing } from '../../protocol/core/admission/keys.ts'
import { keyRing } from '../../protocol/core/admission/pass-secret.ts'
import { isClosedEdge } from '../../protocol/core/admission/settings-hash.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { cachedHmacKeys, nativeHash } from '../../protocol/core/crypto/webcrypto.ts'
import type { Payer } from '../../protocol/core/edge/allowance/payer.ts'
import { ONE_ROW_COST } from '../../protocol/mail/cost.ts'
import { GUEST_SOURCE, senderSource, verifyProof } from '../../protocol/mail/crypto/put-proof.ts'
import { MAILBOX_ACCESS_KEYS_MAX } from '../../protocol/mail/mailbox/limits.ts'
import type { AccessRules } from '../../protocol/mail/mailbox/owner-store.ts'
import type { Put, PutContext, SenderKind } from '../../protocol/mail/mailbox/types.ts'
import {
  isMailRefusal,
  type MailRefusal,
  type PutRequest,
} from '../../protocol/mail/put-request.ts'
import { deployment } from '../core/deployment.ts'
import { subtle } from '../core/native-suite.ts'
import type { MailboxContext } from './context.ts'

/**
 * The cache of HMAC keys is large enough for the owner's access keys and four challenge keys:
 * today's and yesterday's, for the current and the previous secret.
 */
const CACHED_KEYS_MAX = MAILBOX_ACCESS_KEYS_MAX + 4

export class SenderAccess {
  readonly #mailbox: MailboxContext
  readonly #hash = nativeHash(subtle, cachedHmacKeys(subtle, CACHED_KEYS_MAX))
  #keyRing: KeyRing | undefined

  constructor(mailbox: MailboxContext) {
    this.#mailbox = mailbox
  }

  /** Setting the same rules again is free. */
  async setRules(rules: AccessRules, payer: Payer): Promise<void> {
    const { ownerStore, payments } = this.#mailbox

    if (!areSameRules(rules, ownerStore.access())) {
      await payments.pay(payer, ONE_ROW_COST)
      ownerStore.setAccess(rules)
    }
  }

  /**
   * Verifies a batch in order, and returns the puts that have passed. It stops at a request that
   * could not be decoded, at the first refusal, and after the first proof of work.
   */
  async verifyProofs(
    requests: readonly (PutRequest | undefined)[],
    putContext: PutContext,
  ): Promise<{ readonly puts: readonly Put[]; readonly refusal?: MailRefusal }> {
    const hash = this.#hash
    const rules = this.#mailbox.ownerStore.access()
    this.#keyRing ??= await keyRing(hash, this.#mailbox.env)

    // The health check's object has no owner and gets no mail, so an id of zeros will do.
    const mailbox = this.#mailbox.name?.ownerId ?? new Uint8Array(SIZES.hash)
    const { audience, userSource } = putContext
    const isLoggedIn = userSource !== undefined
    const context = { hash, ring: this.#keyRing, mailbox, audience, isLoggedIn }
    const puts: Put[] = []

    for (const request of requests) {
      if (request === undefined) {
        break
      }

      const result = await verifyProof(context, request, rules, Date.now())
      if (isMailRefusal(result)) {
        return { puts, refusal: result }
      }

      const { priority, ttlS, envelope, proof } = request
      const { sender, source } = await this.#classifySender(result.sender, mailbox, putContext)
      puts.push({ id: result.id, sender, source, priority, ttlMs: ttlS * 1_000, envelope })

      // One request must not make us verify many proofs of work.
      if (proof.kind === 'proofOfWork') {
        break
      }
    }

    return { puts }
  }

  /** Decides whose limits a put counts against. `sender` is what its proof has shown. */
  async #classifySender(
    sender: SenderKind,
    mailbox: Uint8Array,
    { userSource, addressHash }: PutContext,
  ): Promise<Pick<Put, 'sender' | 'source'>> {
    // A user must not get more space by presenting another kind of proof.
    if (userSource !== undefined) {
      return { sender: 'contact', source: userSource }
    }

    if (sender === 'stranger') {
      return { sender, source: await senderSource(this.#hash, mailbox, addressHash) }
    }

    // A user may also come back as a guest with our access key, so guests cannot have it all.
    return {
      sender,
      source: isClosedEdge(this.#mailbox.env, deployment) ? GUEST_SOURCE : undefined,
    }
  }
}

function areSameRules(one: AccessRules, other: AccessRules): boolean {
  // `join` lists every byte of every key, and all keys have the same length.
  return one.strangers === other.strangers && one.keys.join() === other.keys.join()
}
