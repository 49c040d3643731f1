// Verifies the answers that queries.ts gets from the edge and from other peers, neither of which is
// trusted. Each check returns a *verdict*: the verified value, or the error that explains why the
// answer is invalid. Whatever fails a check is also counted as dropped in the client's metrics.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { isProvided, verifyProviderListHead } from '../../protocol/dht/crypto/provider-list.ts'
import { verifyRecord } from '../../protocol/dht/crypto/record-signature.ts'
import {
  type DhtAnswer,
  type DhtDrop,
  type DhtRefusal,
  isDhtRefusal,
  type Key,
  recordExpiryMs,
  type StoredRecord,
  type Verified,
} from '../../protocol/dht/types.ts'
import type { FeatureHost } from '../core/index.ts'
import type { EdgeClock } from '../core/internals.ts'
import type { Provider } from './api.ts'
import { invalidAnswerError, unverifiedError } from './errors.ts'
import { NOTHING_FOUND, type Verdict } from './verdicts.ts'

/** The parts of the client that are needed to sign and verify records. */
export interface DhtHost extends Pick<FeatureHost, 'suite'> {
  readonly edge: { readonly clock: EdgeClock }
  readonly report: { dropped(reason: DhtDrop): void }
}

export interface FoundRecord {
  readonly record: Verified<StoredRecord>
  /**
   * When the source will delete the record, or when the record itself expires if that is sooner.
   */
  readonly expiresAtMs: number
}

export class AnswerChecker {
  readonly #host: DhtHost

  constructor(host: DhtHost) {
    this.#host = host
  }

  /** Checks the answer to a write. The verdict's value is the time at which the entry expires. */
  checkStored(answer: DhtAnswer): Verdict<number> {
    if (answer.kind !== 'stored') {
      return this.#dropUnexpected()
    }

    return { kind: 'ok', value: answer.expiresAtMs }
  }

  async checkRecord(answer: DhtAnswer, key: Key): Promise<Verdict<FoundRecord>> {
    if (answer.kind !== 'record') {
      return this.#dropUnexpected()
    }

    const dateMs = this.#host.edge.clock.dateMs()
    const record = await verifyRecord(this.#host.suite, answer.bytes, key, dateMs)

    if (isDhtRefusal(record)) {
      return this.#dropInvalid(record)
    }

    const expiresAtMs = Math.min(answer.expiresAtMs, signedExpiryMs(record))
    return { kind: 'ok', value: { record, expiresAtMs } }
  }

  /**
   * Verifies a list of *providers*, which are peers that claim to have the content with this key.
   * Each has signed a *head*, which covers all the keys that it provides. An entry is valid if its
   * peer signed that head, and its Merkle path shows that the head covers this key.
   */
  async checkProviders(
    answer: DhtAnswer,
    key: Key,
    limit: number,
  ): Promise<Verdict<readonly Provider[]>> {
    if (answer.kind !== 'providers') {
      return this.#dropUnexpected()
    }

    const nowMs = this.#host.edge.clock.dateMs()
    const heads = await Promise.all(
      answer.heads
        .slice(0, limit)
        .map((bytes) => verifyProviderListHead(this.#host.suite, bytes, nowMs)),
    )

    const found = new Map<string, Provider>()
    let lastFailure: Verdict<never> | undefined

    for (const { peer, headIndex, index, path, expiresAtMs } of answer.providers.slice(0, limit)) {
      const head = heads[headIndex]
      if (head === undefined) {
        lastFailure = this.#dropInvalid('malformed')
        continue
      }

      // If a head has failed verification, we have the reason in its place.
      if (isDhtRefusal(head)) {
        lastFailure = this.#dropInvalid(head)
        continue
      }

      const providesKey = equalBytes(head.peer, peer) && isProvided(head, { key, index, path })
      if (!providesKey) {
        lastFailure = this.#dropInvalid('wrong-key')
        continue
      }

      const id = peerIdText(peer)
      const expiresAt = Math.min(expiresAtMs, recordExpiryMs(head))
      found.set(id, { peer: id, region: head.region, expiresAt })
    }

    if (found.size > 0) {
      return { kind: 'ok', value: [...found.values()] }
    }

    return lastFailure ?? NOTHING_FOUND
  }

  #dropUnexpected(): Verdict<never> {
    this.#host.report.dropped('unexpected')
    return {
      kind: 'invalid',
      error: unverifiedError('the answer does not match the request'),
    }
  }

  #dropInvalid(reason: DhtRefusal): Verdict<never> {
    this.#host.report.dropped(toDropReason(reason))
    return { kind: 'invalid', error: invalidAnswerError(reason) }
  }
}

function toDropReason(reason: DhtRefusal): DhtDrop {
  const dropReasons = ['wrong-key', 'wrong-signature', 'too-large', 'expired'] as const
  return dropReasons.find((known) => known === reason) ?? 'malformed'
}

/** Returns the expiry time that the record's signer has set. A value is unsigned and has none. */
function signedExpiryMs(record: StoredRecord): number {
  if (record.kind === 'ipns') {
    return record.expiresAtMs
  }

  if (record.kind === 'value') {
    return Number.POSITIVE_INFINITY
  }

  return recordExpiryMs(record)
}
