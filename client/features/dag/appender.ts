// Implements a DAG's `append`, for shared-dag.ts. It signs the callers' values in shared vertices,
// and waits until a checkpoint shows their outcomes. In protocol/features/dag, sharing.ts says when
// we sign, and outcomes.ts why an append can be signed again without taking effect twice.

import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import * as wire from '../../../protocol/features/dag/crypto/wire.ts'
import { VALUE_BYTES_MAX } from '../../../protocol/features/dag/limits.ts'
import type { DagMachine } from '../../../protocol/features/dag/machine.ts'
import { findOutcome, nextAppendTimeMs } from '../../../protocol/features/dag/outcomes.ts'
import {
  countFittingAppends,
  findSigningTimeMs,
  type LastVertex,
} from '../../../protocol/features/dag/sharing.ts'
import {
  type Alarm,
  type CallOptions,
  type FeatureHost,
  nowMs,
  oncePerMicrotask,
  setAlarm,
  within,
} from '../../host/index.ts'
import type { AgreementAccess } from '../agreement/index.ts'
import type { AppendResult, FinalVertex } from './api.ts'
import type { ApplicationRules } from './application-rules.ts'
import { dagError } from './errors.ts'

interface TargetDag {
  /** The hash that identifies the DAG. */
  readonly scope: string
  /** Has the newest decided state (`checkpoint`), and the vertices that are not final (`pool`). */
  readonly machine: DagMachine
  readonly rules: ApplicationRules
  readonly closed: AbortSignal
  /** Adds a valid vertex to the pool, and sends it to the members who vote. */
  submit(vertex: wire.Vertex): void
  /** Returns one of our final appends, if this tab has its batch. */
  findFinalVertex(id: string, checkpoint: number): FinalVertex | undefined
}

interface Call extends PromiseWithResolvers<AppendResult> {
  readonly appendId: wire.AppendId
  readonly value: Uint8Array
  readonly signal: AbortSignal
  /** The id of the newest vertex for this call. It is undefined until one has been signed. */
  vertexId?: string | undefined
}

export class Appender {
  readonly #host: FeatureHost
  readonly #agreement: AgreementAccess
  readonly #dag: TargetDag
  readonly #calls = new Set<Call>()
  /** The calls that wait for a vertex, oldest first. */
  readonly #waiting = new Set<Call>()
  /** We sign one vertex at a time, because each names our previous one as a parent. */
  #isSigning = false
  #lastVertex: LastVertex | undefined
  #alarm: Alarm | undefined
  /** Appends that are made in one go share a vertex, because this waits for a microtask. */
  readonly #scheduleSigning = oncePerMicrotask(() => this.#signIfDue())

  constructor(host: FeatureHost, agreement: AgreementAccess, dag: TargetDag) {
    this.#host = host
    this.#agreement = agreement
    this.#dag = dag
    dag.closed.addEventListener('abort', () => this.#alarm?.cancel())
  }

  nextAppendTimeMs(): number {
    return nextAppendTimeMs(this.#dag.machine.checkpoint, this.#host.self.id, Date.now())
  }

  /** Resolves once the append is final, whether through this call or an earlier one. */
  async append(
    appendId: wire.AppendId,
    value: unknown,
    options: CallOptions,
  ): Promise<AppendResult> {
    const cbor = encodeCbor([value], 'value')
    if (cbor.length > VALUE_BYTES_MAX) {
      throw dagError('too-large')
    }

    const timeoutError = () => dagError('timeout')
    const limits = { ...options, closed: this.#dag.closed, timeoutError }
    let call: Call | undefined

    try {
      return await within('appending', limits, (signal) => {
        call = { ...Promise.withResolvers<AppendResult>(), appendId, value: cbor, signal }
        this.#calls.add(call)
        this.#attempt(call)
        return call.promise
      })
    } finally {
      this.#calls.delete(call as Call)
      this.#waiting.delete(call as Call)
    }
  }

  /**
   * Settles the calls that the newest checkpoint decides. A vertex that has left the pool without
   * an outcome has expired, or has lost an ancestor, so its append gets a new one.
   */
  reviewCalls(): void {
    const { machine } = this.#dag

    for (const call of this.#calls) {
      const isLost = call.vertexId !== undefined && !machine.pool.pending.has(call.vertexId)
      if (!this.#settleIfFinal(call) && isLost && !machine.isBehind) {
        this.#attempt(call)
      }
    }

    this.#scheduleSigning()
  }

  #attempt(call: Call): void {
    call.vertexId = undefined
    this.#waiting.add(call)
    this.#scheduleSigning()
  }

  #signIfDue(): void {
    if (this.#isSigning || this.#waiting.size === 0 || this.#dag.closed.aborted) {
      return
    }

    const atMs = findSigningTimeMs(this.#lastVertex, this.#dag.machine.pool)
    if (atMs <= nowMs()) {
      void this.#signWaiting()
    } else if (this.#alarm?.atMs !== atMs) {
      this.#alarm?.cancel()
      this.#alarm = setAlarm(atMs, this.#scheduleSigning)
    }
  }

  /** Signs as many vertices as the waiting calls need. */
  async #signWaiting(): Promise<void> {
    const calls = new Set(this.#waiting)
    this.#waiting.clear()
    this.#alarm?.cancel()
    this.#isSigning = true

    try {
      // This must look at the very checkpoint that the next vertex names as `seen`.
      while (this.#removeServed(calls).size > 0) {
        await this.#signFirstOf(calls)
      }
    } catch (error) {
      for (const call of calls) {
        call.reject(error)
      }
    }

    this.#isSigning = false
    this.#scheduleSigning()
  }

  /** Removes the calls that have ended, or whose append is in one of our pending vertices. */
  #removeServed(calls: Set<Call>): Set<Call> {
    const vertexIdByAppend = new Map<string, string>()
    for (const { id, author, appends } of this.#dag.machine.pool.pending.values()) {
      for (const { appendId } of author === this.#host.self.id ? appends : []) {
        vertexIdByAppend.set(appendId.text, id)
      }
    }

    for (const call of calls) {
      call.vertexId = vertexIdByAppend.get(call.appendId.text)
      if (call.signal.aborted || this.#settleIfFinal(call) || call.vertexId !== undefined) {
        calls.delete(call)
      }
    }

    return calls
  }

  /** Signs and submits one vertex, unless some of its appends turn out to be invalid. */
  async #signFirstOf(calls: Set<Call>): Promise<void> {
    const { self, suite } = this.#host
    const { scope, machine, rules } = this.#dag
    const { pool, checkpoint } = machine

    this.#agreement.assertMaySend()
    if (!this.#agreement.members().includes(self.id)) {
      throw dagError('not-allowed')
    }

    const count = countFittingAppends([...calls], pool.findRoomFor(self.id, this.#agreement))
    if (count === 0) {
      throw dagError('queue-full')
    }

    const sharers = [...calls].slice(0, count)
    const vertex = await wire.signVertex(suite.hash, self.key, {
      scope,
      timeMs: Date.now(),
      seen: checkpoint.number,
      parents: pool.parentsAfter(this.#lastVertex?.id, this.#agreement.isVotingTab()),
      appends: sharers,
    })

    // `validate` may look at the vertex's id, so it can only run now.
    const appends = wire.appendsOf(vertex)
    const invalid = sharers.filter(
      (_, position) => !rules.validate(appends[position] as wire.Append),
    )

    for (const call of invalid) {
      call.reject(dagError('rejected'))
      calls.delete(call)
    }

    if (invalid.length > 0) {
      return
    }

    for (const call of sharers) {
      call.vertexId = vertex.id
      calls.delete(call)
    }

    this.#lastVertex = { id: vertex.id, seen: vertex.seen, signedAtMs: nowMs() }
    this.#dag.submit(vertex)
  }

  /** Returns false if the append has certainly not become final by our newest checkpoint. */
  #settleIfFinal({ appendId, resolve, reject }: Call): boolean {
    const outcome = findOutcome(this.#dag.machine.checkpoint, this.#host.self.id, appendId)
    if (outcome === undefined) {
      return false
    }

    if (outcome === 'forgotten') {
      reject(dagError('not-found'))
    } else if (outcome.isAccepted) {
      const id = appendId.text
      const vertex = this.#dag.findFinalVertex(id, outcome.checkpoint)
      resolve({
        id,
        checkpoint: outcome.checkpoint,
        // A proof lists its whole batch, so we build it only on request.
        get proof() {
          return vertex?.proof
        },
      })
    } else {
      reject(dagError('declined'))
    }

    return true
  }
}
