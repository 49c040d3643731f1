// Implements a DAG's `append`, for shared-dag.ts. It signs the caller's value as a *vertex*, which
// is one change in the DAG, and keeps the call pending until the members have made it final.

import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import * as wire from '../../../protocol/features/dag/crypto/wire.ts'
import { VALUE_BYTES_MAX } from '../../../protocol/features/dag/limits.ts'
import type { DagMachine } from '../../../protocol/features/dag/machine.ts'
import { type CallOptions, type FeatureHost, within } from '../../host/index.ts'
import type { AgreementAccess } from '../agreement/index.ts'
import type { FinalVertex } from './api.ts'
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
}

export class Appender {
  readonly #host: FeatureHost
  readonly #agreement: AgreementAccess
  readonly #dag: TargetDag
  /** Keyed by vertex id. */
  readonly #pendingCalls = new Map<string, PromiseWithResolvers<FinalVertex>>()
  /** We sign one vertex at a time, because each names our previous one as a parent. */
  readonly #signing = new SerialQueue()
  #lastAppendedId: string | undefined

  constructor(host: FeatureHost, agreement: AgreementAccess, dag: TargetDag) {
    this.#host = host
    this.#agreement = agreement
    this.#dag = dag
  }

  /** Resolves once the new vertex is final. */
  async append(value: unknown, options: CallOptions): Promise<FinalVertex> {
    const cbor = encodeCbor([value], 'value')
    if (cbor.length > VALUE_BYTES_MAX) {
      throw dagError('too-large')
    }

    const limits = {
      ...options,
      closed: this.#dag.closed,
      timeoutError: () => dagError('timeout'),
    }
    return within('appending', limits, (signal) => {
      const call = Promise.withResolvers<FinalVertex>()
      this.#signing.run(() => this.#signAndSubmit(cbor, call, signal)).catch(call.reject)
      return call.promise
    })
  }

  async #signAndSubmit(
    value: Uint8Array,
    call: PromiseWithResolvers<FinalVertex>,
    signal: AbortSignal,
  ): Promise<void> {
    const { self, suite } = this.#host
    const { scope, machine, rules } = this.#dag
    const { pool, checkpoint } = machine
    const vertex = await wire.signVertex(suite.hash, self.key, {
      scope,
      timeMs: Date.now(),
      seen: checkpoint.number,
      parents: pool.parentsAfter(this.#lastAppendedId),
      value,
    })

    const members = this.#agreement.members()
    signal.throwIfAborted()
    this.#agreement.assertMaySend()

    if (!members.includes(self.id)) {
      throw dagError('not-allowed')
    }

    if (!rules.validate(vertex)) {
      throw dagError('rejected')
    }

    if (!pool.hasRoomFor(vertex, this.#agreement)) {
      throw dagError('queue-full')
    }

    this.#lastAppendedId = vertex.id
    this.#pendingCalls.set(vertex.id, call)
    this.#dag.submit(vertex)
  }

  /** Settles the call of `append` that made this vertex, if the vertex is ours. */
  settleCall(vertex: FinalVertex): void {
    const call = this.#pendingCalls.get(vertex.id)
    if (vertex.isAccepted) {
      call?.resolve(vertex)
    } else {
      call?.reject(dagError('declined'))
    }

    this.#pendingCalls.delete(vertex.id)
  }

  /**
   * A vertex is lost if it is no longer pending, but was in no batch that we saw. It has either
   * expired, or become final in a batch that we skipped.
   */
  rejectLostCalls(): void {
    const { pool } = this.#dag.machine

    for (const [id, call] of this.#pendingCalls) {
      if (pool.isSettled(id)) {
        this.#pendingCalls.delete(id)
        call.reject(dagError('not-found'))
      }
    }
  }
}
