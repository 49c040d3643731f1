// Takes in the batches of envelopes (encrypted messages) that senders put into a mailbox. It checks
// each sender's proof that it may write, and passes the envelopes on to be charged and stored.

import type { Payer } from '../../protocol/core/edge/budget/payer.ts'
import type { AccessRules } from '../../protocol/mail/mailbox/owner-store.ts'
import { refused } from '../../protocol/mail/mailbox/put-limits.ts'
import type { BatchOutcome, Put, PutContext } from '../../protocol/mail/mailbox/types.ts'
import { tryDecodePutRequest, trySplitPutBatch } from '../../protocol/mail/put-request.ts'
import type { PaidPuts } from './paid-puts.ts'
import type { ProofVerifier } from './proof-verifier.ts'

/**
 * Maximum number of batches being verified at once. Their envelopes can take 64 MiB, half of an
 * isolate's memory. Further batches are refused as `rate-limited`.
 */
const BATCHES_IN_FLIGHT_MAX = 256
const BUSY_RETRY_MS = 250

interface MailboxPolicy {
  acceptsMail(): boolean
  accessRules(): AccessRules
}

export class BatchReceiver {
  readonly #policy: MailboxPolicy
  readonly #proofs: ProofVerifier
  readonly #puts: PaidPuts
  #batchesInFlight = 0

  constructor(policy: MailboxPolicy, proofs: ProofVerifier, puts: PaidPuts) {
    this.#policy = policy
    this.#proofs = proofs
    this.#puts = puts
  }

  /** True while a batch is being verified or stored. */
  get isBusy(): boolean {
    return this.#batchesInFlight > 0
  }

  /**
   * Stores a batch of envelopes in order. Each one is verified, limited and charged to the `payer`
   * exactly as if it had arrived alone.
   *
   * The batch ends at the first envelope that is not stored, so that later ones cannot overtake it,
   * and after one with a proof of work, which is costly to verify. The sender then sends the rest
   * again, so only a refusal of the first envelope has to be reported.
   */
  async put(batch: Uint8Array, context: PutContext, payer: Payer): Promise<BatchOutcome> {
    const requests = (trySplitPutBatch(batch) ?? []).map(tryDecodePutRequest)
    if (requests[0] === undefined) {
      return refused('malformed')
    }

    if (!this.#policy.acceptsMail()) {
      return refused('no-such-mailbox')
    }

    if (this.#batchesInFlight >= BATCHES_IN_FLIGHT_MAX) {
      return refused('rate-limited', BUSY_RETRY_MS)
    }

    this.#batchesInFlight++

    try {
      const rules = this.#policy.accessRules()
      const { puts, refusal } = await this.#proofs.verify(requests, context, rules)

      if (refusal !== undefined) {
        this.#puts.countRefusal(refusal, payer)

        if (puts.length === 0) {
          return refused(refusal)
        }
      }

      // The application's server has no access key, but gets the limits of a sender with one.
      const asContact = (put: Put): Put => ({ ...put, sender: 'contact' })
      const verifiedPuts = context.isBackend ? puts.map(asContact) : puts
      return await this.#puts.payAndStore(verifiedPuts, payer)
    } finally {
      this.#batchesInFlight--
    }
  }
}
