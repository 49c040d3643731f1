// Hosts the DAG machine in a client. It signs and verifies vertices, stores checkpoints and approved batches, and connects the machine to
// the agreement, in which each DAG has one reserved key.

import { VALUE_BYTES_MAX } from '../../protocol/agreement/limits.ts'
import { concat, equalBytes } from '../../protocol/core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { KIB, NO_BYTES } from '../../protocol/core/base/units.ts'
import { type Batch, dataOf, FIRST_CHECKPOINT } from '../../protocol/dag/batch.ts'
import * as wire from '../../protocol/dag/crypto/wire.ts'
import { BATCH_BYTES_MAX, pendingBytesMax } from '../../protocol/dag/limits.ts'
import { DagMachine, type Effect, type Input } from '../../protocol/dag/machine.ts'
import type { AgreementAccess, Decision, OpenProposal } from '../agreement/index.ts'
import {
  type CallOptions,
  type Endpoint,
  type FeatureHost,
  type Handle,
  MachineRunner,
  type Resource,
  type Storage,
  storageBelow,
  within,
} from '../core/index.ts'
import type { DagEvents, DagOptions, FinalVertex, Vertex } from './api.ts'

/** Maximum size of one member's messages that wait for verification: a burst of its own vertices, and one batch. Further ones are dropped. */
const UNCHECKED_BYTES_MAX = 3 * BATCH_BYTES_MAX

export const keyOf = (name: string): string => `waypost/dag/${name}`

export function vertexOf({ id, author, parents, value, timeMs }: wire.Vertex): Vertex {
  return { id, author, parents: [...parents], value: decodeCbor(value)[0], time: new Date(timeMs) }
}

export class OpenDag {
  readonly machine: DagMachine
  data = new Map()
  /** Set while our `apply` disagrees with the members. */
  #mismatch: WaypostError | undefined
  readonly #host: FeatureHost
  readonly #agreement: AgreementAccess
  readonly #resource: Resource<DagEvents>
  readonly #key: string
  readonly #scope: Uint8Array
  readonly #storage: Storage
  readonly #runner: MachineRunner<Input, Effect>
  readonly #validate: (vertex: wire.Vertex) => boolean
  readonly #caughtUp = Promise.withResolvers<OpenDag>()
  readonly #decisions = new Map<number, Decision>()
  readonly #approvals = new Map<string, (isApproved: true) => void>()
  readonly #appends = new Map<string, PromiseWithResolvers<FinalVertex>>()
  readonly #inboxes = new Map<string, { bytes: number; queue: Promise<unknown> }>()
  /** The members to whom a large answer is on its way. They get no other until it has arrived. */
  readonly #downloading = new Set<string>()
  #signing: Promise<unknown> = Promise.resolve()
  #saving: Promise<unknown> = Promise.resolve()
  #previous: string | undefined
  #skippedTo = 0

  constructor(
    host: FeatureHost,
    agreement: AgreementAccess,
    name: string,
    options: DagOptions,
    resource: Resource<DagEvents>,
  ) {
    this.#host = host
    this.#agreement = agreement
    this.#resource = resource
    this.#key = keyOf(name)
    this.#scope = wire.scopeOf(agreement.id, name)
    this.#storage = storageBelow(host.storage, `${toBase64url(this.#scope)}/`)
    const { validate = () => true, apply, batchMs = 250 } = options
    // A hostile value can make the application's functions throw. All members then treat the vertex alike, and the error is only counted.
    const attempt = (check: () => boolean) => {
      try {
        return check()
      } catch (error) {
        return host.reportFailure('checking a vertex')(error) ?? false
      }
    }
    this.#validate = (vertex) => attempt(() => validate(vertexOf(vertex)) === true)
    this.machine = new DagMachine({
      ...agreement,
      self: host.self.id,
      batchMs,
      random: Math.random,
      validate: this.#validate,
      apply: (vertex, data) => attempt(() => apply?.(vertexOf(vertex), data as typeof this.data) !== false),
      mayPropose: () => agreement.isVoting() && resource.error?.code !== 'too-few-peers',
    })
    this.#runner = new MachineRunner(this.machine, (effect) => this.#perform(effect))
    resource.onEnd = () => {
      this.#runner.stop()
      return this.#saving
    }
  }

  /** Resolves once we have the newest checkpoint that the agreement knows. */
  async start(): Promise<OpenDag> {
    const [, stored] = (await this.#storage.list('checkpoints/')).at(-1) ?? []
    const checkpoint = stored === undefined ? FIRST_CHECKPOINT : t.decode(wire.CHECKPOINT, stored)
    const batches: wire.Vertex[][] = []
    for (const [, bytes] of await this.#storage.list(`batches/${checkpoint.number + 1}/`)) {
      const message = await this.#check(bytes)
      if (message?.kind === 'vertices') batches.push([...message.vertices])
    }
    this.data = dataOf(checkpoint)
    this.#runner.dispatch({ kind: 'restore', checkpoint, batches })
    this.#agreement.claim(this.#key, this.#resource.closed, {
      approve: (proposal) => this.#approve(proposal),
      decided: (decision) => this.#decided(decision),
    })
    if (!this.machine.isBehind) this.#caughtUp.resolve(this)
    return this.#caughtUp.promise
  }

  /** Adopts the agreement's state. */
  showState({ state, error }: Pick<Handle, 'state' | 'error'>): void {
    if (state !== 'closed') this.#resource.setState(state, error ?? this.#mismatch)
  }

  membersChanged(): void {
    this.#runner.dispatch({ kind: 'membersChanged' })
  }

  /** Each member's messages are verified in a queue of their own, so that a flood delays only its sender. */
  receive(from: Endpoint, bytes: Uint8Array): void {
    if (!equalBytes(bytes.subarray(0, this.#scope.length), this.#scope)) return
    if (!this.#agreement.peers().some(({ id }) => id === from.id)) return this.#host.dropped('not-a-member')
    const inbox = this.#inboxes.get(from.id) ?? { bytes: 0, queue: Promise.resolve() }
    const cost = bytes.length + KIB
    if (inbox.bytes + cost > UNCHECKED_BYTES_MAX) return this.#host.dropped('rate-limited')
    this.#inboxes.set(from.id, inbox)
    inbox.bytes += cost
    inbox.queue = inbox.queue
      .then(async () => {
        const message = await this.#check(bytes.subarray(this.#scope.length))
        inbox.bytes -= cost
        if (message === undefined) this.#host.dropped('malformed')
        else this.#runner.dispatch({ kind: 'message', from, message })
      })
      .catch((error) => this.#resource.end(error))
  }

  async append(value: unknown, options: CallOptions): Promise<FinalVertex> {
    const cbor = encodeCbor([value], 'value')
    if (cbor.length > VALUE_BYTES_MAX)
      throw new WaypostError('too-large', `the value is larger than ${VALUE_BYTES_MAX} bytes`, {
        hint: 'Store it with `dht.put`, and append its CID.',
      })
    const hint = 'It may still become final. Over two thirds of the members must have this DAG open.'
    const late = () => new WaypostError('timeout', 'the vertex did not become final in time', { hint })
    return within('appending', { ...options, closed: this.#resource.closed, late }, async (ended) => {
      const final = Promise.withResolvers<FinalVertex>()
      this.#signing = this.#signing.then(() => this.#add(cbor, final, ended)).catch(final.reject)
      return final.promise
    })
  }

  finalOf({ number, vertices, order }: Batch): FinalVertex[] {
    const decision = this.#decisions.get(number) as Decision
    return t.decode(wire.ORDER, order).map(({ isAccepted }, index) => {
      const vertex = vertices[index] as wire.Vertex
      return {
        ...vertexOf(vertex),
        checkpoint: number,
        index,
        isAccepted,
        get proof() {
          return t.encode(wire.PROOF, { vertex: vertex.bytes, order, decision: decision.proof }).slice()
        },
      }
    })
  }

  async #add(value: Uint8Array, final: PromiseWithResolvers<FinalVertex>, ended: AbortSignal): Promise<void> {
    const { self } = this.#host
    const { pool, checkpoint } = this.machine
    const draft = {
      seen: checkpoint.number,
      timeMs: Date.now(),
      parents: pool.parentsAfter(this.#previous),
      value,
    }
    const vertex = await wire.signVertex(this.#scope, self, draft)
    const members = this.#agreement.members()
    ended.throwIfAborted()
    this.#agreement.requireSend()
    if (!members.includes(self.id))
      throw new WaypostError('not-allowed', 'only members may append', {
        hint: 'Ask a member to call `updateMembers`.',
      })
    if (!this.#validate(vertex))
      throw new WaypostError('rejected', 'the vertex is invalid', {
        hint: '`validate` did not return true for it.',
      })
    if (pool.bytesOf(self.id) + vertex.bytes.length > pendingBytesMax(members.length))
      throw new WaypostError('queue-full', 'this member has too many pending vertices', {
        hint: 'Wait until some of them are final.',
      })
    this.#previous = vertex.id
    this.#appends.set(vertex.id, final)
    ended.addEventListener('abort', () => this.#appends.delete(vertex.id))
    this.#runner.dispatch({ kind: 'append', vertex })
  }

  async #check(bytes: Uint8Array): Promise<wire.Message | undefined> {
    const message = t.tryDecode(wire.MESSAGE, bytes)
    if (message?.kind !== 'vertices') return message
    const vertices: wire.Vertex[] = []
    for (const each of message.vertices) {
      if (each.length < KIB) return undefined // Too short to hold a signature.
      const id = wire.idOf(each)
      if (this.machine.pool.isSettled(id)) continue
      const vertex =
        this.machine.pool.get(id) ?? (await wire.checkVertex(this.#host.suite, this.#scope, each))
      if (vertex === undefined || this.#resource.closed.aborted) return undefined
      vertices.push(vertex)
    }
    return { kind: 'vertices', vertices }
  }

  #approve({ id, proposer, value, signal }: OpenProposal): Promise<true> {
    return new Promise((resolve) => {
      this.#approvals.set(id, resolve)
      signal.addEventListener('abort', () => {
        this.#approvals.delete(id)
        this.#runner.dispatch({ kind: 'unasked', id })
      })
      this.#runner.dispatch({ kind: 'asked', id, proposer, summary: summaryOf(value) })
    })
  }

  #decided(decision: Decision): void {
    const summary = summaryOf(decision.value)
    const { number = 0 } = t.tryDecode(wire.SUMMARY, summary) ?? {}
    if (!this.#decisions.has(number)) this.#decisions.set(number, decision)
    this.#runner.dispatch({ kind: 'decided', summary })
  }

  #perform(effect: Effect): void {
    switch (effect.kind) {
      case 'send':
        return this.#send(effect.to as Endpoint[], effect.message)
      case 'ready':
        return void this.#resource.emit('vertex', vertexOf(effect.vertex))
      case 'dropped':
        return this.#host.dropped(effect.reason)
      case 'checkpoint':
        return this.#advanced(effect.checkpoint, effect.batch)
      case 'propose': {
        const { checkpoint } = this.machine
        return void this.#agreement
          .propose(this.#key, effect.summary, this.#resource.closed)
          .catch((error) => {
            if (error.code === 'declined' || checkpoint !== this.machine.checkpoint) return // Another proposal has won.
            this.#host.reportFailure('proposing tips')(error)
            this.#runner.dispatch({ kind: 'proposalFailed' })
          })
      }
      case 'approve': {
        const { number, digest, vertices } = effect.batch
        const bytes = () => wire.encodeMessage({ kind: 'vertices', vertices })
        const saved = this.#save(() =>
          this.#storage.commit(new Map([[`batches/${number}/${digest}`, bytes()]])),
        )
        return void saved.then(() => !this.#resource.closed.aborted && this.#approvals.get(effect.id)?.(true))
      }
      case 'mismatch':
        this.#mismatch = new WaypostError(
          'checkpoint-mismatch',
          'this device computes other data than the members',
          {
            hint: 'All members need the same deterministic `apply`. This device adopts their data, but cannot vote for it.',
          },
        )
        return this.#resource.setState(this.#resource.state, this.#mismatch)
    }
  }

  #send(to: readonly Endpoint[], message: wire.Message): void {
    const bytes = concat([this.#scope, wire.encodeMessage(message)])
    const isLarge = message.kind !== 'sync' && bytes.length > 64 * KIB
    for (const peer of to) {
      if (isLarge && this.#downloading.has(peer.id)) continue
      if (isLarge) this.#downloading.add(peer.id)
      // A failed send is harmless, because members request whatever they lack.
      const done = () => isLarge && this.#downloading.delete(peer.id)
      this.#host.send(peer, bytes, { mayHandshake: true }).then(done, done)
    }
  }

  #advanced(checkpoint: wire.Checkpoint, batch: Batch | undefined): void {
    const { number } = checkpoint
    void this.#save(async () => {
      // Another tab may be further ahead, so only older entries are deleted.
      const entries = [
        ...(await this.#storage.list('checkpoints/')),
        ...(await this.#storage.list('batches/')),
      ]
      const old = entries.flatMap(([key]) =>
        Number(key.split('/')[1]) <= number ? [[key, undefined] as const] : [],
      )
      await this.#storage.commit(
        new Map([...old, [`checkpoints/${number}`, t.encode(wire.CHECKPOINT, checkpoint)]]),
      )
    })
    this.data = dataOf(checkpoint)
    if (batch !== undefined && this.#resource.error === this.#mismatch)
      this.#resource.setState(this.#resource.state)
    if (batch === undefined) this.#skippedTo = number
    else this.#mismatch = undefined
    for (const vertex of batch === undefined ? [] : this.finalOf(batch)) {
      const append = this.#appends.get(vertex.id)
      if (vertex.isAccepted) append?.resolve(vertex)
      else append?.reject(lostError('declined'))
      this.#appends.delete(vertex.id)
      this.#resource.emit('final', vertex)
    }
    // The machine may be several checkpoints ahead of its effects, so the remaining calls are judged only at the last one.
    for (const [id, append] of checkpoint === this.machine.checkpoint ? this.#appends : [])
      if (this.machine.pool.isSettled(id))
        append.reject(lostError(wire.seenOf(id) < this.#skippedTo ? 'not-found' : 'rejected'))
    this.#resource.emit('checkpoint', { number, size: batch?.vertices.length ?? 0, isSkipped: !batch })
    if (number >= this.machine.newest) this.#caughtUp.resolve(this)
  }

  #save(task: () => Promise<void>): Promise<unknown> {
    const failed = (cause: unknown) =>
      void this.#resource.end(new WaypostError('storage-failed', 'the DAG could not be stored', { cause }))
    this.#saving = this.#saving.then(this.#host.isPersistent ? task : undefined).catch(failed)
    return this.#saving
  }
}

export const summaryOf = (value: unknown): Uint8Array => (value instanceof Uint8Array ? value : NO_BYTES)

function lostError(code: 'declined' | 'rejected' | 'not-found'): WaypostError {
  const [message, hint] = {
    declined: [
      'the vertex was declined',
      '`apply` returned false or threw, or the data would have exceeded 4 MiB.',
    ],
    rejected: ['the vertex expired before it became final', 'Append it again.'],
    'not-found': ['the outcome of the vertex has been pruned', 'Read `data` to see whether it took effect.'],
  }[code] as [string, string]
  return new WaypostError(code, message, { hint })
}
