// All reads and writes of DHT records pass through this file. It queries two sources in parallel:
// the edge, and the *mesh* of peers that store records for each other. Neither is trusted, so each
// answer is verified (answer-checker.ts), which yields a *verdict*: `ok`, `nothing`, `refused`,
// `invalid` or `unreachable`.
//
// A read uses the edge's value if that arrives in time, and otherwise the mesh's. If neither has a
// value, the edge's verdict says why, or the mesh's if the edge is unreachable. Any verdict other
// than `ok` or `nothing` makes the read throw. `#write` describes how the result of a write is
// chosen.

import { sleep } from '../../protocol/core/base/promises.ts'
import { KIB } from '../../protocol/core/base/units.ts'
import { compareRecords } from '../../protocol/dht/records/precedence.ts'
import type { DhtAnswer, DhtRequest, Key } from '../../protocol/dht/types.ts'
import { AnswerChecker, type DhtHost, type FoundRecord } from './answer-checker.ts'
import type { Provider } from './api.ts'
import { isTemporary, refusedError, unverifiedError } from './errors.ts'
import {
  awaitBestVerdict,
  chooseVerdict,
  NOTHING_FOUND,
  UNREACHABLE,
  type Verdict,
  valueOrThrow,
} from './verdicts.ts'

/**
 * Limits on retrying after a temporary refusal: the maximum delay that the edge may request, and
 * the maximum number of attempts.
 */
const RETRY_WAIT_MS_MAX = 5_000
const DHT_TRIES_MAX = 3
/**
 * Records above this size are written to the mesh only when the edge is unavailable. Names and
 * announcements are always smaller than this, whereas copying a 64 KiB value to twenty nodes would
 * cost more than a megabyte.
 */
const MESH_EAGER_WRITE_BYTES_MAX = 12 * KIB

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

/** Verifies an answer that is neither empty nor a refusal. */
type Check<Value> = (answer: DhtAnswer) => Verdict<Value> | Promise<Verdict<Value>>

export class DhtQueries {
  readonly #edge: DhtSource
  readonly #mesh: DhtSource
  readonly #host: DhtHost
  readonly #checker: AnswerChecker

  constructor(host: DhtHost, edge: DhtSource, mesh: DhtSource) {
    this.#host = host
    this.#checker = new AnswerChecker(host)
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
    const check = (answer: DhtAnswer) => this.#checker.checkRecord(answer, key)
    const request = { kind: 'get', key, of: type } as const
    const { edgeVerdict, meshVerdict } = this.#queryBoth(request, check, options)
    void this.#reportDisagreement(edgeVerdict, meshVerdict)

    const found = valueOrThrow(await awaitBestVerdict(edgeVerdict, meshVerdict))
    if (found !== undefined) {
      return found
    }

    const { kind } = await edgeVerdict
    return kind === 'unreachable' ? fallback : undefined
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
    const check = (answer: DhtAnswer) => this.#checker.checkProviders(answer, key, limit)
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
   * Writes to both sources. The edge's answer decides the outcome, unless the edge is unreachable
   * or temporarily overloaded.
   */
  async #write(request: SourceRequest, signal: AbortSignal): Promise<Verdict<number>> {
    const check = (answer: DhtAnswer) => this.#checker.checkStored(answer)

    const edgeVerdict = this.#verify(this.#queryEdge(request, signal), check)
    const writeToMesh = () => this.#verify(this.#queryMesh(request, edgeVerdict, { signal }), check)

    const isSmall = request.kind !== 'put' || request.record.length <= MESH_EAGER_WRITE_BYTES_MAX
    const eagerWrite = isSmall ? writeToMesh() : undefined

    const verdict = await edgeVerdict
    // Success and permanent refusals settle the write. Otherwise the mesh may still store it.
    const isPermanentRefusal = verdict.kind === 'refused' && !isTemporary(verdict.reason)
    if (verdict.kind === 'ok' || isPermanentRefusal) {
      return verdict
    }

    signal.throwIfAborted()
    const meshVerdict = await (eagerWrite ?? writeToMesh())
    return chooseVerdict(verdict, meshVerdict)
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
