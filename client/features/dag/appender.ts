// Implements a DAG's `append`, for shared-dag.ts. It signs the caller's value as a vertex, and waits
// until a checkpoint shows its outcome. protocol/features/dag/outcomes.ts explains why an append
// can be signed again without taking effect twice.

import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import * as wire from '../../../protocol/features/dag/crypto/wire.ts'
import { VALUE_BYTES_MAX } from '../../../protocol/features/dag/limits.ts'
import type { DagMachine } from '../../../protocol/features/dag/machine.ts'
import { findOutcome, nextAppendTimeMs } from '../../../protocol/features/dag/outcomes.ts'
import { type CallOptions, type FeatureHost, within } from '../../host/index.ts'
import type { AgreementAccess } from '../agreement/index.ts'
import type { AppendResult, FinalVertex } from './api.ts'
import type { ApplicationRules } from './application-rules.ts'
import { dagError } from './errors.ts'
import { formatAppendId } from './vertices.ts'

interface TargetDag {
  /** The hash that identifies the DAG. */
  readonly scope: string
  /** Has the newest decided state (`checkpoint`), and the vertices that are not final (`pool`). */
  readonly machine: DagMachine
  readonly rules: ApplicationRules
  readonly closed: AbortSignal
  /** Adds a valid vertex to the pool, and sends it to the members who vote. */
  submit(vertex: wire.Vertex): void
  /** Returns the vertex of one of our final appends, if this tab has its batch. */
  findFinalVertex(outcome: wire.Outcome): FinalVertex | undefined
}

interface Call extends PromiseWithResolvers<AppendResult> {
  readonly appendId: wire.AppendId
  readonly value: Uint8Array
  readonly signal: AbortSignal
  /** The id of the newest vertex for this call. It is undefined while one is being signed. */
  vertexId?: string | undefined
}

export class Appender {
  readonly #host: FeatureHost
  readonly #agreement: AgreementAccess
  readonly #dag: TargetDag
  readonly #calls = new Set<Call>()
  /** We sign one vertex at a time, because each names our previous one as a parent. */
  readonly #signing = new SerialQueue()
  #lastVertexId: string | undefined

  constructor(host: FeatureHost, agreement: AgreementAccess, dag: TargetDag) {
    this.#host = host
    this.#agreement = agreement
    this.#dag = dag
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
  }

  #attempt(call: Call): void {
    call.vertexId = undefined
    this.#signing.run(() => this.#signAndSubmit(call)).catch(call.reject)
  }

  async #signAndSubmit(call: Call): Promise<void> {
    const { self, suite } = this.#host
    const { scope, machine, rules } = this.#dag
    const { pool, checkpoint } = machine
    const { appendId, value, signal } = call

    // This must look at the very checkpoint that the vertex names as `seen`.
    if (this.#settleIfFinal(call)) {
      return
    }

    const isSameAppend = (vertex: wire.Vertex) =>
      vertex.author === self.id && vertex.appendId.nonce === appendId.nonce
    call.vertexId = [...pool.pending.values()].find(isSameAppend)?.id
    if (call.vertexId !== undefined) {
      return
    }

    const vertex = await wire.signVertex(suite.hash, self.key, {
      scope,
      timeMs: Date.now(),
      seen: checkpoint.number,
      appendId,
      parents: pool.parentsAfter(this.#lastVertexId),
      value,
    })

    signal.throwIfAborted()
    this.#agreement.assertMaySend()

    if (!this.#agreement.members().includes(self.id)) {
      throw dagError('not-allowed')
    }

    if (!rules.validate(vertex)) {
      throw dagError('rejected')
    }

    if (!pool.hasRoomFor(vertex, this.#agreement)) {
      throw dagError('queue-full')
    }

    this.#lastVertexId = vertex.id
    call.vertexId = vertex.id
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
      const vertex = this.#dag.findFinalVertex(outcome)
      resolve({
        id: formatAppendId(appendId),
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
