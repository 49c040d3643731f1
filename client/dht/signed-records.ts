// Publishes and resolves names and announcements. Each new version of a record has a higher
// sequence number, which lets a reader reject a version older than one it has already seen.

import { BoundedMap } from '../../protocol/core/base/containers/bounded-map.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { equalBytes } from '../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import type { Signer } from '../../protocol/core/identity/keys.ts'
import { nameKey, signRecord } from '../../protocol/dht/crypto/record-signature.ts'
import { compareRecords } from '../../protocol/dht/records/precedence.ts'
import {
  type ParsedSignedRecord,
  readSignedRecord,
  type SignedKind,
} from '../../protocol/dht/records/signed-record.ts'
import {
  type Key,
  recordExpiryMs,
  type SignedRecord,
  type Verified,
} from '../../protocol/dht/types.ts'
import type { Published } from './api.ts'
import { noSuchRecordError, unverifiedError } from './errors.ts'
import type { DhtHost, DhtQueries, QueryOptions } from './queries.ts'
import type { SequenceStore } from './sequence-store.ts'
import type { FoundRecord } from './verdicts.ts'

/**
 * Maximum number of attempts to publish a record while another device with the same identity is
 * publishing it too.
 */
const PUBLISH_TRIES_MAX = 3

interface RecordToPublish {
  readonly kind: SignedKind
  /**
   * The bytes of a name's label. It is empty for an announcement, of which a peer has only one.
   */
  readonly salt: Uint8Array
  readonly value: Uint8Array
  readonly ttlMs: number
}

interface ResolvedRecord extends Published {
  readonly value: Uint8Array
}

interface PublishedRecord extends Published {
  readonly record: Verified<SignedRecord>
}

interface FoundSignedRecord extends FoundRecord {
  readonly record: Verified<SignedRecord>
}

/** This many records take at most 600 KB of memory. */
const RECENT_RECORDS_MAX = 64

export class SignedRecords {
  readonly #host: DhtHost
  readonly #identity: Signer
  readonly #queries: DhtQueries
  readonly #sequences: SequenceStore

  /** Publications of the same key run one at a time. */
  readonly #queues = new Map<string, SerialQueue>()
  /** The newest version of each record that we have recently published or looked up. */
  readonly #recentRecords = new BoundedMap<string, Verified<SignedRecord>>(RECENT_RECORDS_MAX)

  constructor(host: DhtHost, identity: Signer, queries: DhtQueries, sequences: SequenceStore) {
    this.#host = host
    this.#identity = identity
    this.#queries = queries
    this.#sequences = sequences
  }

  /** An announcement is stored under its peer's id, and a name under the hash of id and salt. */
  #deriveKey(kind: SignedKind, peer: Uint8Array, salt: Uint8Array): Promise<Key> {
    return kind === 'name' ? nameKey(this.#host.suite.hash, peer, salt) : Promise.resolve(peer)
  }

  async publish(draft: RecordToPublish, signal: AbortSignal): Promise<PublishedRecord> {
    const key = await this.#deriveKey(draft.kind, this.#identity.id, draft.salt)

    const queueName = toBase64url(key)
    const queue = this.#queues.get(queueName) ?? new SerialQueue()
    this.#queues.set(queueName, queue)

    try {
      return await queue.run(() => this.#publish(draft, key, signal))
    } finally {
      if (queue.size === 0) {
        this.#queues.delete(queueName)
      }
    }
  }

  /** Signs and stores the next version, and tries again if another device got there first. */
  async #publish(draft: RecordToPublish, key: Key, signal: AbortSignal): Promise<PublishedRecord> {
    signal.throwIfAborted()

    // If this device has never published the record, another with the same identity may have.
    const findSequence = async () => {
      const found = await this.#findRecord(key, draft.kind, { signal })
      return found?.record.sequence ?? 0n
    }
    let lastSequence = (await this.#sequences.getSequence('own', key)) ?? (await findSequence())

    for (let attempt = 1; attempt <= PUBLISH_TRIES_MAX; attempt++) {
      const sequence: bigint = lastSequence + 1n

      // Persist the sequence number before using it, so that it is never reused even after a crash.
      await this.#sequences.remember('own', key, sequence)

      const record = await this.#sign(draft, sequence)
      const outcome = await this.#queries.put(key, record.bytes, signal)
      if (outcome !== 'stale') {
        const storedUntilMs = outcome
        this.#keepNewest(record, this.#host.edge.clock.dateMs())
        return { sequence, expiresAt: Math.min(storedUntilMs, recordExpiryMs(record)), record }
      }

      // Another device has published a newer version, so we continue from its sequence number.
      if (attempt < PUBLISH_TRIES_MAX) {
        lastSequence = maxBigInt(sequence, await findSequence())
      }
    }

    const message = 'another device of this identity keeps publishing this name'
    throw new WaypostError('not-allowed', message, {
      cause: 'stale',
      hint: 'Publish each name from only one device.',
    })
  }

  #sign({ ttlMs, ...fields }: RecordToPublish, sequence: bigint): Promise<Verified<SignedRecord>> {
    return signRecord(this.#host.suite, this.#identity, {
      ...fields,
      sequence,
      createdMs: this.#host.edge.clock.dateMs(),
      ttlSeconds: Math.ceil(ttlMs / 1_000),
    })
  }

  /** Rejects with `not-found` if there is no such record. */
  async find(
    kind: SignedKind,
    peer: Uint8Array,
    salt: Uint8Array,
    options: QueryOptions,
  ): Promise<ResolvedRecord> {
    const key = await this.#deriveKey(kind, peer, salt)
    const found = await this.#findRecord(key, kind, options)
    if (found === undefined) {
      throw noSuchRecordError(kind)
    }

    // If we have a newer version in memory than the one that was found, we return that one.
    const newest = this.#keepNewest(found.record, this.#host.edge.clock.dateMs())
    const isFromMemory = newest !== found.record
    if (isFromMemory && !equalBytes(newest.bytes, found.record.bytes)) {
      this.#host.report.dropped('stale')
    }

    await this.#rememberOrRejectRollback(key, newest.sequence)

    // The record has been verified, so it can be parsed.
    const { value } = readSignedRecord(newest.bytes) as ParsedSignedRecord
    const expiresAt = isFromMemory ? recordExpiryMs(newest) : found.expiresAtMs
    return { value, sequence: newest.sequence, expiresAt }
  }

  /**
   * We store the highest sequence number that we have seen, but keep the record itself only in
   * memory. If an earlier session saw a newer version, we therefore know that this one is outdated,
   * but have nothing better to return, so the lookup fails.
   */
  async #rememberOrRejectRollback(key: Key, sequence: bigint): Promise<void> {
    const highestSeen = await this.#sequences.getSequence('seen', key)
    if (highestSeen !== undefined && highestSeen > sequence) {
      this.#host.report.dropped('stale')
      throw unverifiedError('the record is older than one seen before', {
        cause: 'stale',
      })
    }

    await this.#sequences.remember('seen', key, sequence)
  }

  /**
   * Looks up a record at the edge and among the peers. If the edge is unreachable and the peers
   * have nothing, a name falls back to its last version in memory.
   */
  async #findRecord(
    key: Key,
    kind: SignedKind,
    options: QueryOptions,
  ): Promise<FoundSignedRecord | undefined> {
    const cached =
      kind === 'name' ? this.#findRecent(key, this.#host.edge.clock.dateMs()) : undefined
    const fallback = cached && { record: cached, expiresAtMs: recordExpiryMs(cached) }

    const found = await this.#queries.findRecord(key, kind, { ...options, fallback })
    return found as FoundSignedRecord | undefined
  }

  /** Returns the record of this key, unless it has expired. */
  #findRecent(key: Key, dateMs: number): Verified<SignedRecord> | undefined {
    const known = this.#recentRecords.get(toBase64url(key))
    return known !== undefined && recordExpiryMs(known) > dateMs ? known : undefined
  }

  /** Keeps and returns the newer of this record and the version that we already have. */
  #keepNewest(record: Verified<SignedRecord>, dateMs: number): Verified<SignedRecord> {
    const known = this.#findRecent(record.key, dateMs)
    const newest = known !== undefined && compareRecords(known, record) > 0 ? known : record
    this.#recentRecords.set(toBase64url(record.key), newest)

    return newest
  }
}

function maxBigInt(a: bigint, b: bigint): bigint {
  return a > b ? a : b
}

export function toPublished({ sequence, expiresAt }: Published): Published {
  return { sequence, expiresAt }
}
