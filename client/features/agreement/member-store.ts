// Stores what this device must remember about one agreement across reloads: the decisions, the
// proposals that the application has refused, and the *voting record*, which says how we have voted
// on the decision in progress. member.ts is the only user.
//
// Tabs with the same identity share this storage and one signing key, so only the tab that holds
// the *tab lock* may vote.

import * as t from '../../../protocol/core/base/formats/codec.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { decodeMessage, encodeMessage } from '../../../protocol/features/agreement/crypto/wire.ts'
import { OPEN_PROPOSALS_MAX, VALIDATORS_MAX } from '../../../protocol/features/agreement/limits.ts'
import type { VotingRecord } from '../../../protocol/features/agreement/member/types.ts'
import type { Certificate } from '../../../protocol/features/agreement/types.ts'
import { type FeatureHost, type Storage, storageBelow } from '../../host/index.ts'

/**
 * The stored form of a `VotingRecord`, which keeps us from contradicting our votes after a reload.
 */
const RECORD = t.record({
  number: t.u32,
  round: t.u32,
  /** The proposal that we have voted to prepare in this round. Empty if there is none. */
  preparedId: t.sized(t.text, t.u8),
  /** The newest quorum of `prepare` votes that we have seen. Empty if there is none. */
  prepareCertificate: t.rest,
})

/** The ids of the refused proposals, oldest first. */
const REFUSALS = t.list(t.sized(t.text, t.u8))
/** No more proposals can be open. If we forget a refusal, the application is just asked again. */
const REFUSALS_MAX = OPEN_PROPOSALS_MAX * VALIDATORS_MAX

export class MemberStore {
  readonly #host: FeatureHost
  readonly #storage: Storage
  /** A `commit` that fails once another tab has taken over. Undefined until we have taken over. */
  #fencedCommit: Storage['commit'] | undefined

  constructor(host: FeatureHost, agreementId: string) {
    this.#host = host
    this.#storage = storageBelow(host.storage, `${agreementId}/`)
  }

  /** Waits for the tab lock, and resolves to the function that releases it. */
  acquireTabLock(onLost: () => void): Promise<() => void> {
    return this.#storage.lock('voting', { onLost })
  }

  /**
   * Call this once the tab lock is ours. `saveVotingRecord` then fails as soon as another tab has
   * taken over. Every vote is stored before it is sent, so we then cannot send a conflicting vote.
   */
  async fenceVotingRecord(onLost: () => void): Promise<void> {
    this.#fencedCommit = await this.#storage.fence('voting', onLost)
  }

  saveVotingRecord({ number, round, preparedId = '', lock }: VotingRecord): Promise<void> {
    const record = {
      number,
      round,
      preparedId,
      prepareCertificate: lock === undefined ? NO_BYTES : encodeMessage(lock),
    }

    const commit = this.#fencedCommit ?? this.#storage.commit
    return commit(new Map([['record', t.encode(RECORD, record)]]))
  }

  async loadVotingRecord(): Promise<VotingRecord> {
    const bytes = await this.#storage.get('record')
    if (bytes === undefined) {
      return { number: 0, round: 0 }
    }

    const { number, round, preparedId, prepareCertificate } = t.decode(RECORD, bytes)
    return {
      number,
      round,
      preparedId: preparedId || undefined,
      lock:
        prepareCertificate.length > 0
          ? await this.#decodeCertificate(prepareCertificate)
          : undefined,
    }
  }

  async saveRefusal(proposalId: string): Promise<void> {
    const refusals = new Set(await this.#loadRefusals()).add(proposalId)
    const newest = [...refusals].slice(-REFUSALS_MAX)
    await this.#storage.commit(new Map([['refusals', t.encode(REFUSALS, newest)]]))
  }

  async hasRefused(proposalId: string): Promise<boolean> {
    return (await this.#loadRefusals()).includes(proposalId)
  }

  async #loadRefusals(): Promise<readonly string[]> {
    return t.decode(REFUSALS, (await this.#storage.get('refusals')) ?? NO_BYTES)
  }

  /**
   * Adds and deletes decisions in one transaction. Whichever tabs write, the stored decisions thus
   * always include the whole state after the newest of them.
   */
  saveDecisions(added: readonly Certificate[], pruned: readonly number[]): Promise<void> {
    const writes = added.map((each) => [`decisions/${each.number}`, encodeMessage(each)] as const)
    const deletions = pruned.map((number) => [`decisions/${number}`, undefined] as const)
    return this.#storage.commit(new Map([...writes, ...deletions]))
  }

  /** The decisions are in order, because the storage sorts the numbers in keys numerically. */
  async loadDecisionsAfter(number: number): Promise<Certificate[]> {
    const entries = await this.#storage.list('decisions/', { after: `decisions/${number}` })
    return Promise.all(entries.map(([, bytes]) => this.#decodeCertificate(bytes)))
  }

  /** We wrote these bytes ourselves, so their kind and signatures need no check. */
  #decodeCertificate(bytes: Uint8Array): Promise<Certificate> {
    return decodeMessage(this.#host.suite.hash, bytes) as Promise<Certificate>
  }
}
