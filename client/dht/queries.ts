// All of a client's reads and writes of DHT records pass through this file. Neither the edge nor
// the mesh is trusted, so each answer is verified, which yields a `Verdict`. To a client that is
// not in the mesh, the mesh is a source that never answers.
//
// The edge has every record, and the mesh has copies of some. So only the edge can confirm a write,
// or say that a record does not exist.
//
// A read asks both in parallel. It uses the edge's value if that arrives in time, and otherwise the
// mesh's. If neither has a value, the edge's verdict says why. Any verdict other than `ok` or
// `nothing` makes the read throw.

import { equalBytes } from '../../protocol/core/base/formats/bytes.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { KIB } from '../../protocol/core/base/units.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { isProvided, verifyProviderListHead } from '../../protocol/dht/crypto/provider-list.ts'
import { compareRecords } from '../../protocol/dht/records/precedence.ts'
import {
  type DhtAnswer,
  type DhtDrop,
  type DhtRequest,
  isDhtRefusal,
  type Key,
  recordExpiryMs,
} from '../../protocol/dht/types.ts'
import type { EdgeClock, FeatureHost } from '../host/index.ts'
import type { Provider } from './api.ts'
import { unverifiedError } from './errors.ts'
import {
  type Check,
  checkRecord,
  dropInvalid,
  dropUnexpected,
  type FoundRecord,
  isEmpty,
  NOTHING_FOUND,
  type RecordKind,
  toGetRequest,
  toVerdict,
  UNREACHABLE,
  type Verdict,
  type Verifier,
  valueOrThrow,
} from './verdicts.ts'

/**
 * Records above this size are not copied to the mesh. Names and announcements are always smaller
 * than this, whereas copying a 64 KiB value to twenty nodes would cost more than a megabyte.
 */
const MESH_COPY_BYTES_MAX = 12 * KIB

const ANY_REGION = ''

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

/** The parts of the client that are needed to sign and verify records. */
export interface DhtHost extends Pick<FeatureHost, 'suite'> {
  readonly edge: { readonly clock: EdgeClock }
  readonly report: Pick<FeatureHost['report'], 'failure'> & { dropped(reason: DhtDrop): void }
}

export class DhtQueries {
  readonly #edge: DhtSource
  /** Returns undefined unless the client is in the mesh. */
  readonly #getMesh: () => DhtSource | undefined
  readonly #host: DhtHost
  readonly #verifier: Verifier

  constructor(host: DhtHost, edge: DhtSource, getMesh: () => DhtSource | undefined) {
    this.#host = host
    this.#edge = edge
    this.#getMesh = getMesh
    this.#verifier = {
      suite: host.suite,
      dateMs: host.edge.clock.dateMs,
      onDropped: host.report.dropped,
    }
  }

  /**
   * Looks up a record, and resolves to undefined if there is none. `fallback` is a version that
   * the caller has seen before. It is returned if the mesh finds nothing while the edge is
   * unreachable, because the mesh can lose records.
   */
  async findRecord(
    key: Key,
    kind: RecordKind,
    { fallback, ...options }: QueryOptions & { readonly fallback?: FoundRecord | undefined },
  ): Promise<FoundRecord | undefined> {
    const check = (answer: DhtAnswer) => checkRecord(this.#verifier, answer, key, kind)
    const request = toGetRequest(key, kind)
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
    const edgeVerdict = toVerdict(this.#edge.query(request, options), check)
    const meshVerdict = toVerdict(this.#queryMesh(request, edgeVerdict, options), check)
    return { edgeVerdict, meshVerdict }
  }

  /**
   * Writes to the edge, and then copies the record to the mesh in the background. In the other
   * order, neighbours would serve records that the edge has refused.
   */
  async #write(request: SourceRequest, signal: AbortSignal): Promise<Verdict<number>> {
    const check = (answer: DhtAnswer) => this.#checkStored(answer)
    const verdict = await toVerdict(this.#edge.query(request, { signal }), check)

    const isSmall = request.kind !== 'put' || request.record.length <= MESH_COPY_BYTES_MAX
    if (verdict.kind === 'ok' && isSmall) {
      const mesh = this.#getMesh()
      mesh?.query(request, { signal }).catch((error) => {
        if (!signal.aborted) {
          this.#host.report.failure('copying a record to the mesh')(error)
        }
      })
    }

    return verdict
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
    const mesh = this.#getMesh()
    const answer = await mesh?.query(request, options)
    if (options.isThorough || answer === undefined || !isEmpty(answer)) {
      return answer
    }

    const { kind } = await edgeVerdict
    const hasEdgeFailed = kind === 'unreachable' || kind === 'refused'
    return hasEdgeFailed ? mesh?.query(request, { ...options, isThorough: true }) : answer
  }

  // ---- verifying their answers ------------------------------------------------------------------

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
      return dropUnexpected(this.#verifier)
    }

    return { kind: 'ok', value: answer.expiresAtMs }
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
      return dropUnexpected(this.#verifier)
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
        lastFailure = dropInvalid(this.#verifier, 'malformed')
        continue
      }

      // If a head has failed verification, we have the reason in its place.
      if (isDhtRefusal(head)) {
        lastFailure = dropInvalid(this.#verifier, head)
        continue
      }

      const providesKey = equalBytes(head.peer, peer) && isProvided(head, { key, index, path })
      if (!providesKey) {
        lastFailure = dropInvalid(this.#verifier, 'wrong-key')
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

// ---- choosing between the verdicts of the two sources -------------------------------------------

/**
 * After the mesh finds a record, the lookup waits this long for the edge, which may have a newer
 * version.
 */
const EDGE_GRACE_MS = 1_000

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
