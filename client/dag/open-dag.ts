// Hosts the DAG machine in a client. It signs and verifies vertices, and connects the machine to
// the agreement, in which each DAG has one reserved key. It stores the newest checkpoint under
// `<number>/0`, and the batches that it has approved since then under `<number>/1/…`.

import { signVertex } from '../../protocol/agreement/crypto/signatures.ts'
import { concat, equalBytes, utf8 } from '../../protocol/core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { KIB } from '../../protocol/core/base/units.ts'
import { type Batch, dataOf } from '../../protocol/dag/batch.ts'
import * as wire from '../../protocol/dag/crypto/wire.ts'
import { uncheckedBytesMax, VALUE_BYTES_MAX } from '../../protocol/dag/limits.ts'
import { DagMachine, type Effect, type Input } from '../../protocol/dag/machine.ts'
import type { AgreementAccess, Decision } from '../agreement/index.ts'
import {
  type CallOptions,
  type Endpoint,
  type FeatureHost,
  type Handle,
  MachineRunner,
  type Resource,
  storageBelow,
  within,
} from '../core/index.ts'
import type { DagEvents, DagOptions, FinalVertex, Vertex } from './api.ts'

/** The message and the hint of each error that is specific to DAGs. */
const ERRORS = {
  'too-large': ['the value is larger than 15 KiB', 'Store it with `dht.put`, and append its CID.'],
  'not-allowed': ['only members may append', 'Ask a member to call `updateMembers`.'],
  'queue-full': ['this member has too many pending vertices', 'Wait until some of them are final.'],
  rejected: ['the vertex is invalid', '`validate` did not return true for it.'],
  declined: [
    'the vertex was declined',
    '`apply` returned false or threw, or the data grew too large.',
  ],
  timeout: [
    'the vertex is not final yet',
    'Over two thirds of the validators must have this DAG open.',
  ],
  'not-found': [
    'the vertex has expired, or its outcome was pruned',
    'Look for its effect in `data`.',
  ],
  'checkpoint-mismatch': [
    'the members computed other data',
    'All need the same deterministic `apply`.',
  ],
} as const
const errorOf = (code: keyof typeof ERRORS) =>
  new WaypostError(code, ERRORS[code][0], { hint: ERRORS[code][1] })

export const keyOf = (name: string): string => `waypost/dag/${name}`

export function vertexOf({ id, author, parents, value, timeMs }: wire.Vertex): Vertex {
  return { id, author, parents: [...parents], value: decodeCbor(value)[0], time: new Date(timeMs) }
}

export class OpenDag {
  readonly machine: DagMachine
  readonly runner: MachineRunner<Input, Effect>
  data = new Map<string, unknown>()
  readonly #host: FeatureHost
  readonly #agreement: AgreementAccess
  readonly #resource: Resource<DagEvents>
  readonly #key: string
  readonly #scope: string
  readonly #validate: (vertex: wire.Vertex) => boolean
  readonly #caughtUp = Promise.withResolvers<OpenDag>()
  readonly #decisions = new Map<number | undefined, Decision>()
  readonly #appends = new Map<string, PromiseWithResolvers<FinalVertex>>()
  /** The members whose messages are waiting for verification. */
  readonly #inboxes = new Map<string, { bytes: number; queue: SerialQueue }>()
  /** The members to whom a large answer is on its way. They get no other until it has arrived. */
  readonly #downloading = new Set<string>()
  /**
   * The batches that we have stored. A hostile member could otherwise make us write one again with
   * each small proposal.
   */
  readonly #stored = new WeakSet<Batch>()
  /** The members that do not vote share this queue, so together they get one validator's share. */
  readonly #othersChecks = new SerialQueue()
  readonly #signing = new SerialQueue()
  readonly #saving = new SerialQueue()
  #previous: string | undefined

  constructor(
    agreement: AgreementAccess,
    host: FeatureHost,
    resource: Resource<DagEvents>,
    { name, validate = () => true, apply, batchMs = 250 }: DagOptions & { name: string },
  ) {
    this.#host = host
    this.#agreement = agreement
    this.#resource = resource
    this.#key = keyOf(name)
    this.#scope = wire.scopeOf(agreement.id, name)

    // A hostile value can make the application's functions throw. All members then treat the vertex
    // alike, and the error is only counted.
    const attempt = (check: () => boolean) => {
      try {
        return check()
      } catch (error) {
        return host.report.failure('checking a vertex')(error) ?? false
      }
    }

    this.#validate = (vertex) => attempt(() => validate(vertexOf(vertex)) === true)
    this.machine = new DagMachine({
      ...agreement,
      self: host.self.id,
      batchMs,
      random: Math.random,
      validate: this.#validate,
      apply: (vertex, data) => attempt(() => apply?.(vertexOf(vertex), data) !== false),
      hasBacklog: () => agreement.validators().some((id) => this.#inboxes.has(id)),
      isOpening: () => resource.state === 'connecting',
      mayPropose: () => agreement.isVoting() && resource.error?.code !== 'too-few-peers',
    })

    this.runner = new MachineRunner(this.machine, (effect) => this.#perform(effect))
    resource.onEnd = () => {
      this.runner.stop()
      return this.#saving.settled()
    }
  }

  /** Resolves once we have the newest checkpoint that the agreement knows. */
  async start(): Promise<OpenDag> {
    for (const [, bytes] of await storageBelow(this.#host.storage, `${this.#scope}/`).list('')) {
      const stored = await this.#check(bytes)
      if (stored !== undefined) {
        this.runner.dispatch({ kind: 'restore', stored })
      }
    }

    this.data = dataOf(this.machine.checkpoint)
    this.#agreement.claim(this.#key, this.#resource.closed, {
      asked: (proposal) => this.runner.dispatch({ kind: 'asked', proposal }),
      decided: (decision) => {
        this.#decisions.set(wire.decodeValue(wire.SUMMARY, decision.value)?.number, decision)
        this.runner.dispatch({ kind: 'decided', proposal: decision })
      },
    })

    return this.machine.isBehind ? this.#caughtUp.promise : this
  }

  /** Adopts the agreement's state. */
  showState({ state, error }: Pick<Handle, 'state' | 'error'>): void {
    if (state !== 'closed') {
      this.#resource.setState(state, error)
    }
  }

  /**
   * A message begins with the scope. Each member's messages are verified in a queue of their own,
   * so that a flood delays only its sender.
   */
  receive(from: Endpoint, bytes: Uint8Array): void {
    if (!equalBytes(bytes.subarray(0, this.#scope.length), utf8(this.#scope))) {
      return
    }

    if (!this.#agreement.peers().some(({ id }) => id === from.id)) {
      return this.#host.report.dropped('not-a-member')
    }

    const inbox = this.#inboxes.get(from.id) ?? { bytes: 0, queue: new SerialQueue() }
    const cost = bytes.length + KIB
    if (inbox.bytes + cost > uncheckedBytesMax(from.id, this.#agreement)) {
      return this.#host.report.dropped('rate-limited')
    }

    this.#inboxes.set(from.id, inbox)
    inbox.bytes += cost

    const handle = async () => {
      const check = () => this.#check(bytes.subarray(this.#scope.length))
      const isValidator = this.#agreement.validators().includes(from.id)
      const message = await (isValidator ? check() : this.#othersChecks.run(check))

      inbox.bytes -= cost

      if (inbox.bytes === 0) {
        this.#inboxes.delete(from.id)
      }

      if (message === undefined) {
        this.#host.report.dropped('malformed')
      } else {
        this.runner.dispatch({ ...message, from })
      }
    }

    inbox.queue.run(handle).catch((error) => this.#resource.end(error))
  }

  async append(value: unknown, options: CallOptions): Promise<FinalVertex> {
    const cbor = encodeCbor([value], 'value')
    if (cbor.length > VALUE_BYTES_MAX) {
      throw errorOf('too-large')
    }

    const limits = { ...options, closed: this.#resource.closed, late: () => errorOf('timeout') }
    return within('appending', limits, (ended) => {
      const final = Promise.withResolvers<FinalVertex>()
      this.#signing.run(() => this.#add(cbor, final, ended)).catch(final.reject)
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
          return t
            .encode(wire.PROOF, { vertex: vertex.bytes, order, decision: decision.proof })
            .slice()
        },
      }
    })
  }

  async #add(
    value: Uint8Array,
    final: PromiseWithResolvers<FinalVertex>,
    ended: AbortSignal,
  ): Promise<void> {
    const { self, suite } = this.#host
    const { pool, checkpoint } = this.machine
    const content = t.encode(wire.CONTENT, { parents: pool.parentsAfter(this.#previous), value })
    const draft = {
      agreement: this.#scope,
      timeMs: Date.now(),
      seen: checkpoint.number,
      key: 'dag',
    }

    const signed = await signVertex(suite.hash, self.key, { ...draft, value: content })
    const vertex = wire.fromSigned(signed) as wire.Vertex
    const members = this.#agreement.members()
    ended.throwIfAborted()
    this.#agreement.requireSend?.()

    if (!members.includes(self.id)) {
      throw errorOf('not-allowed')
    }

    if (!this.#validate(vertex)) {
      throw errorOf('rejected')
    }

    if (!pool.hasRoomFor(vertex, this.#agreement)) {
      throw errorOf('queue-full')
    }

    this.#previous = vertex.id
    this.#appends.set(vertex.id, final)
    this.runner.dispatch({ kind: 'append', vertex })
  }

  async #check(bytes: Uint8Array): Promise<wire.Message | undefined> {
    const message = t.tryDecode(wire.MESSAGE, bytes)
    if (message?.kind !== 'vertices') {
      return message
    }

    const vertices: wire.Vertex[] = []
    for (const each of message.vertices) {
      const vertex = await wire.checkVertex(
        this.#host.suite,
        this.#scope,
        each,
        this.machine.pool.pending,
      )

      if (vertex === undefined || this.#resource.closed.aborted) {
        return undefined
      }

      vertices.push(vertex)
    }

    return { kind: 'vertices', vertices }
  }

  #perform(effect: Effect): void {
    switch (effect.kind) {
      case 'send':
        return this.#send(effect.to as Endpoint, effect.message)

      case 'ready':
        this.#resource.emit('vertex', vertexOf(effect.vertex))
        return

      case 'dropped':
        return this.#host.report.dropped(effect.reason)

      case 'checkpoint':
        return this.#advanced(effect.checkpoint, effect.batch)

      case 'mismatch':
        this.#resource.end(errorOf('checkpoint-mismatch'))
        return

      case 'propose':
        this.#agreement.propose(this.#key, effect.summary, this.#resource.closed).catch((error) => {
          if (error.code === 'declined' || this.#resource.closed.aborted) {
            // Another proposal has won, or we have closed.
            return
          }

          this.#host.report.failure('proposing tips')(error)
          this.runner.dispatch({ kind: 'proposalFailed' })
        })
        return

      case 'approve': {
        const { number, digest, vertices } = effect.batch
        if (!this.#stored.has(effect.batch)) {
          void this.#save(`${number - 1}/1/${digest}`, { kind: 'vertices', vertices })
        }

        this.#stored.add(effect.batch)
        void this.#saving
          .settled()
          .then(() => this.#resource.closed.aborted || this.#agreement.approve(effect.id))
      }
    }
  }

  #send(to: Endpoint, message: wire.Message): void {
    const bytes = concat([utf8(this.#scope), wire.encodeMessage(message)])
    const isLarge = message.kind !== 'sync' && bytes.length > 64 * KIB
    if (isLarge && this.#downloading.has(to.id)) {
      return
    }

    if (isLarge) {
      this.#downloading.add(to.id)
    }

    // A failed send is harmless, because members request whatever they lack.
    const done = () => isLarge && this.#downloading.delete(to.id)
    this.#host.peers.send(to, bytes, { share: 'consensus', mayHandshake: true }).then(done, done)
  }

  #advanced(checkpoint: wire.Checkpoint, batch: Batch | undefined): void {
    const { number } = checkpoint
    void this.#save(`${number}/0`, { kind: 'checkpoint', checkpoint })
    this.data = dataOf(checkpoint)

    for (const vertex of batch === undefined ? [] : this.finalOf(batch)) {
      const append = this.#appends.get(vertex.id)
      if (vertex.isAccepted) {
        append?.resolve(vertex)
      } else {
        append?.reject(errorOf('declined'))
      }

      this.#appends.delete(vertex.id)
      this.#resource.emit('final', vertex)
    }

    this.#resource.emit('checkpoint', {
      number,
      size: batch?.vertices.length ?? 0,
      isSkipped: !batch,
    })

    // The machine may be several checkpoints ahead of its effects, so the remaining calls are
    // judged only at the last one.
    if (checkpoint !== this.machine.checkpoint) {
      return
    }

    for (const [id, append] of this.#appends) {
      if (this.machine.pool.isSettled(id) && this.#appends.delete(id)) {
        append.reject(errorOf('not-found'))
      }
    }

    if (!this.machine.isBehind) {
      this.#caughtUp.resolve(this)
    }
  }

  /**
   * A checkpoint replaces the entries before it. Later ones stay, because another tab may be
   * further ahead.
   */
  #save(key: string, message: wire.Message): Promise<unknown> {
    const storage = storageBelow(this.#host.storage, `${this.#scope}/`)
    const save = async () => {
      const old = message.kind === 'checkpoint' ? await storage.list('', { before: key }) : []
      const deletions = old.map(([each]) => [each, undefined] as const)
      await storage.commit(new Map([...deletions, [key, wire.encodeMessage(message)]]))
    }

    const failed = (cause: unknown) =>
      void this.#resource.end(
        new WaypostError('storage-failed', 'the DAG could not be stored', { cause }),
      )

    // A failure must close the DAG before the queue moves on to an approval.
    return this.#saving.run(() => save().catch(failed))
  }
}
