// Stores what this device must remember about one agreement across reloads: the decisions, the
// proposals that the application has refused, and the *voting record*, which says how we have voted
// on the decision in progress. member.ts is the only user.
//
// Tabs with the same identity share this storage and one signing key, so only the tab that holds
// the *tab lock* may vote.

import { decodeMessage, encodeMessage } from '../../protocol/agreement/crypto/wire.ts'
import type { VotingRecord } from '../../protocol/agreement/member/types.ts'
import type { Certificate } from '../../protocol/agreement/types.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { type FeatureHost, type Storage, storageBelow } from '../core/index.ts'

/**
 * The stored form of a `VotingRecord`, which keeps us from contradicting our own votes after a
 * reload. Its `lock` is the certificate that we are locked on in the two-phase vote, and has
 * nothing to do with the tab lock. `voted` and `lock` are empty if the record has none.
 */
const RECORD = t.record({ number: t.u32, round: t.u32, voted: t.sized(t.text, t.u8), lock: t.rest })

export class MemberStore {
  readonly #host: FeatureHost
  readonly #storage: Storage
  /** Writes the voting record. `fenceRecord` replaces this function. */
  #commitRecord: Storage['commit']

  constructor(host: FeatureHost, agreementId: string) {
    this.#host = host
    this.#storage = storageBelow(host.storage, `${agreementId}/`)
    this.#commitRecord = this.#storage.commit
  }

  /** Waits for the tab lock, and resolves to the function that releases it. */
  acquireTabLock(onLost: () => void): Promise<() => void> {
    return this.#storage.lock('voting', { onLost })
  }

  /**
   * Makes `saveRecord` fail as soon as another tab has taken over. Every vote is stored before it
   * is sent, so a tab that has lost the lock cannot send a conflicting vote.
   */
  async fenceRecord(onLost: () => void): Promise<void> {
    this.#commitRecord = await this.#storage.fence('voting', onLost)
  }

  saveRecord({ number, round, voted = '', lock }: VotingRecord): Promise<void> {
    const record = {
      number,
      round,
      voted,
      lock: lock === undefined ? NO_BYTES : encodeMessage(lock),
    }

    return this.#commitRecord(new Map([['record', t.encode(RECORD, record)]]))
  }

  async loadRecord(): Promise<VotingRecord> {
    const bytes = await this.#storage.get('record')
    if (bytes === undefined) {
      return { number: 0, round: 0 }
    }

    const { number, round, voted, lock } = t.decode(RECORD, bytes)
    return {
      number,
      round,
      voted: voted || undefined,
      lock: lock.length > 0 ? await this.#decodeCertificate(lock) : undefined,
    }
  }

  saveRefusal(proposalId: string): Promise<void> {
    return this.#storage.commit(new Map([[`refused/${proposalId}`, NO_BYTES]]))
  }

  async hasRefused(proposalId: string): Promise<boolean> {
    const refusal = await this.#storage.get(`refused/${proposalId}`)
    return refusal !== undefined
  }

  saveDecision(certificate: Certificate): Promise<void> {
    const key = `decisions/${certificate.number}`
    return this.#storage.commit(new Map([[key, encodeMessage(certificate)]]))
  }

  async *decisionsAfter(number: number): AsyncGenerator<Certificate> {
    const entries = await this.#storage.list('decisions/', { after: `decisions/${number}` })
    for (const [, bytes] of entries) {
      yield this.#decodeCertificate(bytes)
    }
  }

  /** We wrote these bytes ourselves, so their kind and signatures need no check. */
  #decodeCertificate(bytes: Uint8Array): Promise<Certificate> {
    return decodeMessage(this.#host.suite.hash, bytes) as Promise<Certificate>
  }
}
