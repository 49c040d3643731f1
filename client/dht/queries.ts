// All reads and writes of DHT records pass through this file. Neither the edge nor the mesh is
// trusted, so each answer is verified, which yields a `Verdict`. Whatever fails a check is also
// counted as dropped in the client's metrics.
//
// The edge has every record, and the mesh has copies of some. So only the edge can confirm a write,
// or say that a record does not exist.
//
// A read asks both in parallel. It uses the edge's value if that arrives in time, and otherwise the
// mesh's. If neither has a value, the edge's verdict says why. Any verdict other than `ok` or
// `nothing` makes the read throw.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { equalBytes } from '../../protocol/core/base/formats/bytes.ts'
import { sleep, withDeadline } from '../../protocol/core/base/promises.ts'
import { KIB } from '../../protocol/core/base/units.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { isProvided, verifyProviderListHead } from '../../protocol/dht/crypto/provider-list.ts'
import { verifyRecord } from '../../protocol/dht/crypto/record-signature.ts'
import { compareRecords } from '../../protocol/dht/records/precedence.ts'
import {
  type DhtAnswer,
  type DhtDrop,
  type DhtRefusal,
  type DhtRequest,
  isDhtRefusal,
  type Key,
  recordExpiryMs,
  type StoredRecord,
  type Verified,
} from '../../protocol/dht/types.ts'
import type { FeatureHost } from '../core/index.ts'
import type { EdgeClock } from '../core/internals.ts'
import type { Provider } from './api.ts'
import { invalidAnswerError, isTemporary, refusedError, unverifiedError } from './errors.ts'

/**
 * Limits on retrying after a temporary refusal: the maximum delay that the edge may request, and
 * the maximum number of attempts.
 */
const RETRY_WAIT_MS_MAX = 5_000
const DHT_TRIES_MAX = 3
/**
 * Records above this size are not copied to the mesh. Names and announcements are always smaller
 * than this, whereas copying a 64 KiB value to twenty nodes would cost more than a megabyte.
 */
const MESH_COPY_BYTES_MAX = 12 * KIB

const ANY_REGION = ''

/**
 * The outcome of verifying one source's answer. For any outcome other than `ok`, the other
 * source's answer may be used instead.
 */
type Verdict<Value> =
  | { readonly kind: 'ok'; readonly value: Value }
  | { readonly kind: 'nothing' }
  | { readonly kind: 'refused'; readonly reason: DhtRefusal; readonly error: WaypostError }
  /** The answer failed verification. */
  | { readonly kind: 'invalid'; readonly error: WaypostError }
  /** `error` is undefined if the source simply did not answer. */
  | { readonly kind: 'unreachable'; readonly error: unknown }

/** The client never sends `closest`, which only the edge's HTTP API offers. */
export type SourceRequest = Exclude<DhtRequest, { kind: 'closest' }>

export interface QueryOptions {
  readonly signal: AbortSignal
  /** A thorough search takes longer, but finds records that malicious nodes are hiding. */
  readonly isThorough?: boolean
}

export interface DhtSource {
  /**
   * Resolves to undefined if the source does not answer. Rejects if the signal is aborted or the
   * request cannot be sent.
   */
  query(request: SourceRequest, options: QueryOptions): Promise<DhtAnswer | undefined>
}

/** Verifies an answer that is neither empty nor a refusal. */
type Check<Value> = (answer: DhtAnswer) => Verdict<Value> | Promise<Verdict<Value>>

/** The parts of the client that are needed to sign and verify records. */
export interface DhtHost extends Pick<FeatureHost, 'suite'> {
  readonly edge: { readonly clock: EdgeClock }
  readonly report: Pick<FeatureHost['report'], 'failure'> & { dropped(reason: DhtDrop): void }
}

export interface FoundRecord {
  readonly record: Verified<StoredRecord>
  /**
   * When the source will delete the record, or when the record itself expires if that is sooner.
   */
  readonly expiresAtMs: number
}

export class DhtQueries {
  readonly #edge: DhtSource
  readonly #mesh: DhtSource
  readonly #host: DhtHost

  constructor(host: DhtHost, edge: DhtSource, mesh: DhtSource) {
    this.#host = host
    this.#edge = edge
    this.#mesh = mesh
  }

  /**
   * Looks up a record, and resolves to undefined if there is none. `fallback` is a version that
   * the caller has seen before. It is returned if the mesh finds nothing while the edge is
   * unreachable, because the mesh can lose records.
   */
  async findRecord(
    key: Key,
    type: 'signed' | 'value',
    { fallback, ...options }: QueryOptions & { readonly fallback?: FoundRecord | undefined },
  ): Promise<FoundRecord | undefined> {
    const check = (answer: DhtAnswer) => this.#checkRecord(answer, key)
    const request = { kind: 'get', key, of: type } as const
    const { edgeVerdict, meshVerdict } = this.#queryBoth(request, check, options)
    void this.#reportDisagreement(edgeVerdict, meshVerdict)

    const verdict = await awaitBestVerdict(edgeVerdict, meshVerdict)
    const isMissInOutage = verdict.kind === 'unreachable' && (await meshVerdict).kind === 'nothing'
    return isMissInOutage && fallback !== undefined ? fallback : valueOrThrow(verdict)
  }

  /** Stores a record. Resolves to its expiry time, or to `stale` if the DHT has a newer version. */
  async put(key: Key, record: Uint8Array, signal: AbortSignal): Promise<number | 'stale'> {
    const verdict = await this.#write({ kind: 'put', key, record }, signal)
    const isStale = verdict.kind === 'refused' && verdict.reason === 'stale'
    return isStale ? 'stale' : expiryOrThrow(verdict)
  }

  /** Stores a provider list, and resolves to its expiry time. */
  async provide(list: Uint8Array, signal: AbortSignal): Promise<number> {
    const verdict = await this.#write({ kind: 'provide', list }, signal)
    return expiryOrThrow(verdict)
  }

  /**
   * Returns the providers whose signatures cover the key. Invalid entries are skipped, and cause an
   * error only if there are no valid ones.
   */
  async findProviders(
    key: Key,
    limit: number,
    options: QueryOptions,
  ): Promise<readonly Provider[]> {
    const check = (answer: DhtAnswer) => this.#checkProviders(answer, key, limit)
    const request = { kind: 'providers', key, limit, near: ANY_REGION } as const
    const { edgeVerdict, meshVerdict } = this.#queryBoth(request, check, options)

    return valueOrThrow(await awaitBestVerdict(edgeVerdict, meshVerdict)) ?? []
  }

  // ---- querying the sources ---------------------------------------------------------------------

  #queryBoth<Value>(request: SourceRequest, check: Check<Value>, options: QueryOptions) {
    const edgeVerdict = this.#verify(this.#queryEdge(request, options.signal), check)
    const meshVerdict = this.#verify(this.#queryMesh(request, edgeVerdict, options), check)
    return { edgeVerdict, meshVerdict }
  }

  /**
   * Writes to the edge, and then copies the record to the mesh in the background. In the other
   * order, neighbours would serve records that the edge has refused.
   */
  async #write(request: SourceRequest, signal: AbortSignal): Promise<Verdict<number>> {
    const check = (answer: DhtAnswer) => this.#checkStored(answer)
    const verdict = await this.#verify(this.#queryEdge(request, signal), check)

    const isSmall = request.kind !== 'put' || request.record.length <= MESH_COPY_BYTES_MAX
    if (verdict.kind === 'ok' && isSmall) {
      this.#mesh.query(request, { signal }).catch((error) => {
        if (!signal.aborted) {
          this.#host.report.failure('copying a record to the mesh')(error)
        }
      })
    }

    return verdict
  }

  /** Queries the edge, retrying if the refusal is temporary and the requested delay is short. */
  async #queryEdge(request: SourceRequest, signal: AbortSignal): Promise<DhtAnswer | undefined> {
    for (let attempt = 1; ; attempt++) {
      const answer = await this.#edge.query(request, { signal })
      if (answer?.kind !== 'refused' || !isTemporary(answer.reason)) {
        return answer
      }

      if (attempt >= DHT_TRIES_MAX || answer.retryAfterMs > RETRY_WAIT_MS_MAX) {
        return answer
      }

      await sleep(answer.retryAfterMs, signal)
    }
  }

  /**
   * Queries the mesh. If the mesh finds nothing, and the edge is unreachable or refuses the
   * request, we repeat the query as a thorough search.
   */
  async #queryMesh(
    request: SourceRequest,
    edgeVerdict: Promise<Verdict<unknown>>,
    options: QueryOptions,
  ): Promise<DhtAnswer | undefined> {
    const answer = await this.#mesh.query(request, options)
    if (options.isThorough || answer === undefined || !isEmpty(answer)) {
      return answer
    }

    const { kind } = await edgeVerdict
    const hasEdgeFailed = kind === 'unreachable' || kind === 'refused'
    return hasEdgeFailed ? this.#mesh.query(request, { ...options, isThorough: true }) : answer
  }

  // ---- verifying their answers ------------------------------------------------------------------

  /**
   * Turns a source's answer into a verdict. Any error, even an abort or one of our own, becomes an
   * `unreachable` verdict that carries it, so that the other source's answer can still be used.
   */
  async #verify<Value>(
    pending: Promise<DhtAnswer | undefined>,
    check: Check<Value>,
  ): Promise<Verdict<Value>> {
    try {
      const answer = await pending
      if (answer === undefined) {
        return UNREACHABLE
      }

      if (isEmpty(answer)) {
        return NOTHING_FOUND
      }

      if (answer.kind === 'refused') {
        return { kind: 'refused', reason: answer.reason, error: refusedError(answer) }
      }

      return await check(answer)
    } catch (error) {
      return { kind: 'unreachable', error }
    }
  }

  /**
   * Increments the `disagreement` drop counter if the mesh has a newer record than the edge. A
   * newer record at the edge is normal, since the mesh can lag by minutes.
   */
  async #reportDisagreement(
    edgeVerdict: Promise<Verdict<FoundRecord>>,
    meshVerdict: Promise<Verdict<FoundRecord>>,
  ): Promise<void> {
    const fromEdge = await edgeVerdict
    const fromMesh = await meshVerdict
    if (fromEdge.kind !== 'ok' || fromMesh.kind !== 'ok') {
      return
    }

    if (compareRecords(fromMesh.value.record, fromEdge.value.record) > 0) {
      this.#host.report.dropped('disagreement')
    }
  }

  /** Checks the answer to a write. The verdict's value is the time at which the entry expires. */
  #checkStored(answer: DhtAnswer): Verdict<number> {
    if (answer.kind !== 'stored') {
      return this.#dropUnexpected()
    }

    return { kind: 'ok', value: answer.expiresAtMs }
  }

  async #checkRecord(answer: DhtAnswer, key: Key): Promise<Verdict<FoundRecord>> {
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
   * An entry is valid if its peer signed the list's head, and its Merkle path shows that the head
   * covers this key.
   */
  async #checkProviders(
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

/** Returns the expiry time from the verdict of a write. */
function expiryOrThrow(verdict: Verdict<number>): number {
  const expiresAtMs = valueOrThrow(verdict)

  // The source has answered "nothing found", which makes no sense for a write.
  if (expiresAtMs === undefined) {
    throw unverifiedError('the answer does not match the request')
  }

  return expiresAtMs
}

function isEmpty(answer: DhtAnswer): boolean {
  return answer.kind === 'nothing' || (answer.kind === 'providers' && answer.providers.length === 0)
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

// ---- choosing between the verdicts of the two sources -------------------------------------------

/**
 * After the mesh finds a record, the lookup waits this long for the edge, which may have a newer
 * version.
 */
const EDGE_GRACE_MS = 1_000

const NOTHING_FOUND = { kind: 'nothing' } as const

const UNREACHABLE: Verdict<never> = { kind: 'unreachable', error: undefined }

/**
 * Prefers the edge's answer, which may be newer. If the mesh finds something first, the edge gets
 * one more second to answer.
 */
async function awaitBestVerdict<Value>(
  edge: Promise<Verdict<Value>>,
  mesh: Promise<Verdict<Value>>,
): Promise<Verdict<Value>> {
  const first = await Promise.race([edge, mesh])

  // Once either source has found something, an edge that stays silent counts as unreachable.
  const fromEdge =
    first.kind === 'ok' ? await withDeadline(edge, EDGE_GRACE_MS, () => UNREACHABLE) : await edge

  if (fromEdge.kind === 'ok') {
    return fromEdge
  }

  const fromMesh = await mesh
  return fromMesh.kind === 'ok' ? fromMesh : fromEdge
}

/** Returns the value that was found, or undefined if there is none. Throws if the query failed. */
function valueOrThrow<Value>(verdict: Verdict<Value>): Value | undefined {
  if (verdict.kind === 'ok') {
    return verdict.value
  }

  if (verdict.kind === 'nothing') {
    return undefined
  }

  throw verdict.error ?? new WaypostError('edge-unreachable', 'the edge gave no usable answer')
}
