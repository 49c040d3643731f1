// Queries to the DHT: the edge and the mesh are asked together, and the better answer counts. Every answer is verified, so neither is
// trusted. A false answer is counted, and the other source can put it right.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import {
  BESIDE_EDGE_BYTES_MAX,
  DHT_TRIES_MAX,
  DHT_WAIT_MS_MAX,
  EDGE_PATIENCE_MS,
} from '../../protocol/dht/content-limits.ts'
import { isProvided, verifyProvidedHead } from '../../protocol/dht/crypto/provider-list.ts'
import { verifyRecord } from '../../protocol/dht/crypto/record-signature.ts'
import type { NodeClaim } from '../../protocol/dht/records/announcement.ts'
import { compareRecords } from '../../protocol/dht/records/precedence.ts'
import type {
  DhtAnswer,
  DhtDrop,
  DhtQuestion,
  DhtRefusal,
  Key,
  StoredRecord,
  Verified,
} from '../../protocol/dht/types.ts'
import type { EdgeClock } from '../core/index.ts'
import { pause } from './abort-signals.ts'
import type { Provider } from './api.ts'

export interface DhtSource {
  /**
   * Resolves to undefined if the source does not answer. A thorough search finds what false answers hide, and takes longer. Rejects when
   * the signal is aborted, or if the question cannot be asked.
   */
  ask(question: DhtQuestion, signal: AbortSignal, isThorough?: boolean): Promise<DhtAnswer | undefined>
  /** Says where this client is among the nodes of the source, for its announcements. */
  nodeClaim?(): Promise<NodeClaim | undefined>
}

export interface FoundRecord {
  readonly record: Verified<StoredRecord>
  /** When the source deletes the record, or when the record itself expires if that is sooner. */
  readonly expiresAtMs: number
}

/** A verified answer. Another source may have a better one in all cases but `found`. */
type Verdict<Value> =
  | { readonly kind: 'found'; readonly value: Value }
  | { readonly kind: 'nothing' }
  | { readonly kind: 'refused' | 'false' | 'unreachable'; readonly error: unknown }

type Check<Value> = (answer: DhtAnswer) => Verdict<Value> | Promise<Verdict<Value>>

/** Reasons that may be gone soon. */
const TEMPORARY: readonly DhtRefusal[] = ['busy', 'internal', 'rate-limited']

const EXPIRED_HINT = 'The record is too old or from the future, unless the clock of this device is wrong.'

const NOTHING = { kind: 'nothing' } as const

export class DhtQueries {
  readonly #edge: DhtSource
  readonly #mesh: DhtSource | undefined
  readonly #suite: Suite
  readonly #clock: EdgeClock
  readonly #dropped: (reason: DhtDrop) => void

  constructor(
    sources: { readonly edge: DhtSource; readonly mesh: DhtSource | undefined },
    suite: Suite,
    clock: EdgeClock,
    dropped: (reason: DhtDrop) => void,
  ) {
    this.#edge = sources.edge
    this.#mesh = sources.mesh
    this.#suite = suite
    this.#clock = clock
    this.#dropped = dropped
  }

  /** Returns undefined if there is no such record. */
  async record(
    key: Key,
    of: 'signed' | 'value',
    signal: AbortSignal,
    isThorough = false,
  ): Promise<FoundRecord | undefined> {
    const check: Check<FoundRecord> = async (answer) => {
      if (answer.kind !== 'record') return this.#unexpected()
      const record = await verifyRecord(this.#suite, answer.bytes, key, this.#clock.dateMs())
      if (typeof record === 'string') return this.#false(record)
      return { kind: 'found', value: { record, expiresAtMs: Math.min(answer.expiresAtMs, endOf(record)) } }
    }
    const { edge, mesh } = this.#ask({ kind: 'get', key, of }, check, signal, isThorough)
    void this.#compare(edge, mesh)
    return resultOf(await best(edge, mesh))
  }

  /** Returns when the record expires, or `stale` if the DHT has a newer one. */
  async put(key: Key, record: Uint8Array, signal: AbortSignal): Promise<number | 'stale'> {
    const stored = await this.#write({ kind: 'put', key, record }, signal)
    const isStale = stored.kind === 'refused' && (stored.error as WaypostError).cause === 'stale'
    return isStale ? 'stale' : (resultOf(stored) as number)
  }

  /** Returns when the announcement expires. */
  async provide(announcement: Uint8Array, signal: AbortSignal): Promise<number> {
    return resultOf(await this.#write({ kind: 'provide', announcement }, signal)) as number
  }

  /** Returns the providers whose signature covers the key. Throws only if all of them are false. */
  async providers(
    key: Key,
    limit: number,
    signal: AbortSignal,
    isThorough = false,
  ): Promise<readonly Provider[]> {
    const check = (answer: DhtAnswer) => this.#checkProviders(answer, key, limit)
    const { edge, mesh } = this.#ask({ kind: 'providers', key, limit, near: '' }, check, signal, isThorough)
    return resultOf(await best(edge, mesh)) ?? []
  }

  async #checkProviders(answer: DhtAnswer, key: Key, limit: number): Promise<Verdict<readonly Provider[]>> {
    if (answer.kind !== 'providers') return this.#unexpected()
    const nowMs = this.#clock.dateMs()
    const heads = await Promise.all(
      answer.heads.slice(0, limit).map((bytes) => verifyProvidedHead(this.#suite, bytes, nowMs)),
    )
    const found = new Map<string, Provider>()
    let falsehood: Verdict<never> = NOTHING
    for (const { peer, head: at, index, path, expiresAtMs } of answer.providers.slice(0, limit)) {
      const head = heads[at] ?? 'malformed'
      if (typeof head === 'string') falsehood = this.#false(head)
      else if (!equalBytes(head.peer, peer) || !isProvided(head, { key, index, path }))
        falsehood = this.#false('wrong-key')
      else {
        const id = peerIdText(peer)
        const expiresAt = Math.min(expiresAtMs, head.createdMs + head.ttlSeconds * 1_000)
        found.set(id, { peer: id, region: head.region, expiresAt })
      }
    }
    return found.size > 0 ? { kind: 'found', value: [...found.values()] } : falsehood
  }

  #ask<Value>(question: DhtQuestion, check: Check<Value>, signal: AbortSignal, isThorough: boolean) {
    const edge = this.#judge(this.#askEdge(question, signal), check)
    const mesh = this.#judge(this.#askMesh(question, signal, edge, isThorough), check)
    return { edge, mesh }
  }

  /** The edge decides whether a write succeeds. The mesh does if the edge is unreachable, or too busy. */
  async #write(question: DhtQuestion, signal: AbortSignal): Promise<Verdict<number>> {
    const check: Check<number> = (answer) =>
      answer.kind === 'stored' ? { kind: 'found', value: answer.expiresAtMs } : this.#unexpected()
    const isSmall = question.kind !== 'put' || question.record.length <= BESIDE_EDGE_BYTES_MAX
    const edge = this.#judge(this.#askEdge(question, signal), check)
    const writeToMesh = () => this.#judge(this.#askMesh(question, signal, edge, false), check)
    const early = isSmall ? writeToMesh() : undefined
    const verdict = await edge
    const isFinal = verdict.kind === 'refused' && !isTemporary((verdict.error as WaypostError).cause)
    if (verdict.kind === 'found' || isFinal) return verdict
    signal.throwIfAborted()
    return better(verdict, await (early ?? writeToMesh()))
  }

  /** Asks again if the edge refuses for a short time only. */
  async #askEdge(question: DhtQuestion, signal: AbortSignal): Promise<DhtAnswer | undefined> {
    for (let attempt = 1; ; attempt++) {
      const answer = await this.#edge.ask(question, signal)
      if (answer?.kind !== 'refused' || !isTemporary(answer.reason)) return answer
      if (attempt >= DHT_TRIES_MAX || answer.retryAfterMs > DHT_WAIT_MS_MAX) return answer
      await pause(answer.retryAfterMs, signal)
    }
  }

  /** If the mesh finds nothing, and the edge does not confirm that, the mesh searches once more and thoroughly. */
  async #askMesh(
    question: DhtQuestion,
    signal: AbortSignal,
    edge: Promise<Verdict<unknown>>,
    isThorough: boolean,
  ): Promise<DhtAnswer | undefined> {
    const answer = await this.#mesh?.ask(question, signal, isThorough)
    if (isThorough || answer === undefined || !isEmpty(answer)) return answer
    const { kind } = await edge
    return kind === 'unreachable' || kind === 'refused' ? this.#mesh?.ask(question, signal, true) : answer
  }

  async #judge<Value>(asking: Promise<DhtAnswer | undefined>, check: Check<Value>): Promise<Verdict<Value>> {
    try {
      const answer = await asking
      if (answer === undefined) return UNREACHABLE
      if (isEmpty(answer)) return NOTHING
      return answer.kind === 'refused' ? refused(answer) : await check(answer)
    } catch (error) {
      return { kind: 'unreachable', error }
    }
  }

  /** Counts a record of the mesh that is newer than the edge's. The other way round is normal for minutes. */
  async #compare(edge: Promise<Verdict<FoundRecord>>, mesh: Promise<Verdict<FoundRecord>>): Promise<void> {
    const [ours, theirs] = [await edge, await mesh]
    if (ours.kind !== 'found' || theirs.kind !== 'found') return
    if (compareRecords(theirs.value.record, ours.value.record) > 0) this.#dropped('disagreement')
  }

  #unexpected(): Verdict<never> {
    this.#dropped('unexpected')
    return { kind: 'false', error: new WaypostError('unverified', 'the answer does not fit the question') }
  }

  #false(why: DhtRefusal): Verdict<never> {
    this.#dropped(dropOf(why))
    const problem = `the answer does not verify: ${why}`
    const error =
      why === 'expired'
        ? new WaypostError('unverified', problem, { cause: why, hint: EXPIRED_HINT })
        : new WaypostError('unverified', problem, { cause: why })
    return { kind: 'false', error }
  }
}

const UNREACHABLE: Verdict<never> = { kind: 'unreachable', error: undefined }

/** Prefers the edge's answer, which is newer at times. The mesh's answer waits for it, but only for a second. */
async function best<Value>(
  edge: Promise<Verdict<Value>>,
  mesh: Promise<Verdict<Value>>,
): Promise<Verdict<Value>> {
  const slowEdge = mesh.then(async (verdict) => {
    if (verdict.kind !== 'found') return edge
    const patience = new AbortController()
    await Promise.race([edge, pause(EDGE_PATIENCE_MS, patience.signal)])
    patience.abort()
    return verdict
  })
  const first = await Promise.race([edge, slowEdge])
  return first.kind === 'found' ? first : better(first, await mesh)
}

/** The mesh's answer counts if it found something, or if the edge did not answer. */
function better<Value>(edge: Verdict<Value>, mesh: Verdict<Value>): Verdict<Value> {
  if (mesh.kind === 'found') return mesh
  return edge.kind === 'unreachable' && mesh.kind !== 'unreachable' ? mesh : edge
}

function resultOf<Value>(verdict: Verdict<Value>): Value | undefined {
  if (verdict.kind === 'found') return verdict.value
  if (verdict.kind === 'nothing') return undefined
  throw verdict.error ?? new WaypostError('edge-unreachable', 'neither the edge nor the mesh answers')
}

function isEmpty(answer: DhtAnswer): boolean {
  return answer.kind === 'nothing' || (answer.kind === 'providers' && answer.providers.length === 0)
}

function isTemporary(reason: unknown): boolean {
  return TEMPORARY.includes(reason as DhtRefusal)
}

function refused({ reason, retryAfterMs }: Extract<DhtAnswer, { kind: 'refused' }>): Verdict<never> {
  const options = {
    cause: reason,
    ...(retryAfterMs > 0 && { retryAfterMs }),
    ...(reason === 'expired' && { hint: EXPIRED_HINT }),
  }
  const code = reason === 'quota' ? reason : 'not-allowed'
  return { kind: 'refused', error: new WaypostError(code, `the DHT refused: ${reason}`, options) }
}

function dropOf(why: DhtRefusal): DhtDrop {
  switch (why) {
    case 'wrong-key':
    case 'wrong-signature':
    case 'too-large':
    case 'expired':
      return why
    default:
      return 'malformed'
  }
}

function endOf(record: StoredRecord): number {
  if (record.kind === 'ipns') return record.expiresAtMs
  if (record.kind === 'value') return Number.POSITIVE_INFINITY
  return record.createdMs + record.ttlSeconds * 1_000
}
