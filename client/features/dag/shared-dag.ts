// A DAG that this client has open: a graph of changes that all members apply in the same order.
// They settle that order by voting in an *agreement*, where each DAG has one reserved key.
//
// This class runs the DAG machine (protocol/features/dag), and connects it to the agreement.
// messenger.ts carries the machine's messages, store.ts keeps its state, and appender.ts signs our
// vertices.
//
// A *vertex* holds signed appends. A *batch* is the set of vertices that one decision makes final,
// and a *checkpoint* is the state that results from it.

import { type Batch, copyData } from '../../../protocol/features/dag/batch.ts'
import * as wire from '../../../protocol/features/dag/crypto/wire.ts'
import { DagMachine } from '../../../protocol/features/dag/machine.ts'
import type { DagEffect, DagInput } from '../../../protocol/features/dag/types.ts'
import { type Endpoint, type FeatureHost, MachineRunner, type Resource } from '../../host/index.ts'
import type { AgreementAccess, Decision } from '../agreement/index.ts'
import type { DagEvents, DagOptions, FinalVertex } from './api.ts'
import { Appender } from './appender.ts'
import { ApplicationRules } from './application-rules.ts'
import { dagError, openTimeoutError } from './errors.ts'
import { Messenger } from './messenger.ts'
import { routeMessagesTo } from './router.ts'
import { DagStore } from './store.ts'
import { agreementKey, toFinalVertices, toPublicVertex } from './vertices.ts'

/** This is enough for an author to apply a batch, and for its next vertex to cross a continent. */
const DEFAULT_BATCH_MS = 150

interface NamedDagOptions extends DagOptions {
  readonly name: string
}

export class SharedDag {
  readonly appender: Appender
  readonly #host: FeatureHost
  readonly #agreement: AgreementAccess
  /** The key in the agreement under which our batches are decided. */
  readonly #agreementKey: string
  /** Carries our state and events to all handles, and closes them when it ends. */
  readonly #resource: Resource<DagEvents>

  readonly #machine: DagMachine
  readonly #runner: MachineRunner<DagInput, DagEffect>
  readonly #messenger: Messenger
  readonly #store: DagStore
  readonly #rules: ApplicationRules

  /** Our own final appends in each batch of the history, by id. Their proofs come from here. */
  readonly #ownFinals = new WeakMap<Batch, ReadonlyMap<string, FinalVertex>>()
  #data = new Map<string, unknown>()
  /** Resolves once we have the newest checkpoint. Opening waits for it if we are behind. */
  readonly #caughtUp = Promise.withResolvers<void>()
  /** The agreement's decision for each checkpoint number, from which proofs are made. */
  readonly #decisions = new Map<number, Decision>()

  constructor(
    host: FeatureHost,
    agreement: AgreementAccess,
    resource: Resource<DagEvents>,
    options: NamedDagOptions,
  ) {
    const { name, batchMs = DEFAULT_BATCH_MS } = options
    this.#host = host
    this.#agreement = agreement
    this.#resource = resource
    this.#agreementKey = agreementKey(name)

    // This hash identifies the DAG in vertices, messages and storage.
    const scope = wire.deriveScope(agreement.id, name)
    const rules = new ApplicationRules(options, host.report.failure('checking an append'))
    this.#rules = rules

    this.#machine = new DagMachine({
      self: host.self.id,
      batchMs,
      random: Math.random,
      members: agreement.members,
      validators: agreement.validators,
      peers: agreement.endpoints,
      isOpen: agreement.isOpen,
      rules,
      hasBacklog: () => this.#messenger.hasBacklog(),
      isOpening: () => !resource.isReady,
      // Of a member's tabs, only the one that signs its votes proposes. Nobody does while the
      // agreement has halted, which it reports as `too-few-peers`.
      mayPropose: () => agreement.isVotingTab() && resource.error?.code !== 'too-few-peers',
    })

    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    this.#messenger = new Messenger(host, agreement, {
      scope,
      verifiedVertices: this.#machine.pool.pending,
      closed: resource.closed,
      onMessage: (from, message) => this.#runner.dispatch({ ...message, from }),
      onFailure: (error) => resource.end(error),
    })
    this.#store = new DagStore(host.storage, scope, (error) => void resource.end(error))
    this.appender = new Appender(host, agreement, {
      scope,
      machine: this.#machine,
      rules,
      closed: resource.closed,
      submit: (vertex) => this.#runner.dispatch({ kind: 'append', vertex }),
      findFinalVertex: (id, checkpoint) => this.#findOwnFinal(id, checkpoint),
    })

    routeMessagesTo(host, this, resource.closed)
    resource.onEnd = () => {
      this.#runner.stop()
      return this.#store.settled()
    }
  }

  /** Resolves once we have the newest checkpoint that the agreement knows. */
  async restoreAndCatchUp(): Promise<void> {
    // The state is stored in the form of messages, so it is verified like those from the network.
    for (const bytes of await this.#store.load()) {
      const stored = await this.#messenger.verify(bytes)
      if (stored !== undefined) {
        this.#runner.dispatch({ kind: 'restore', stored })
      }
    }

    this.#data = copyData(this.#machine.checkpoint)

    // Claiming the key reports its past decisions at once, so afterwards the machine knows whether
    // it is behind.
    this.#agreement.claim(this.#agreementKey, this.#resource.closed, {
      requestApproval: (proposal) => this.#runner.dispatch({ kind: 'proposed', proposal }),
      onDecision: (decision) => this.#receiveDecision(decision),
    })

    if (this.#machine.isBehind) {
      const { title } = this.#resource
      await this.#resource.waitFor(this.#caughtUp.promise, () => openTimeoutError(title))
    }
  }

  #receiveDecision(decision: Decision): void {
    for (const number of this.#decisions.keys()) {
      if (!this.#machine.usesDecision(number)) {
        this.#decisions.delete(number)
      }
    }

    // The decided value is the *summary* of a batch. We and the machine ignore a malformed one.
    const summary = wire.decodeValue(wire.SUMMARY, decision.value)
    if (summary !== undefined) {
      this.#decisions.set(summary.checkpointNumber, decision)
    }

    this.#runner.dispatch({ kind: 'decided', proposal: decision })
  }

  /** Tells the machine that the agreement has added, removed or banned a member. */
  updateMembers(): void {
    this.#runner.dispatch({ kind: 'membersChanged' })
  }

  /** Handles a message from a peer, unless it is for another DAG. */
  receive(from: Endpoint, bytes: Uint8Array): void {
    this.#messenger.receive(from, bytes)
  }

  // ---- the handles' methods ---------------------------------------------------------------------

  /** The data of the newest checkpoint. Each checkpoint replaces the map. */
  get data(): ReadonlyMap<string, unknown> {
    return this.#data
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #perform(effect: DagEffect): void {
    switch (effect.kind) {
      case 'send':
        return this.#messenger.send(effect.to as Endpoint, effect.message)

      case 'ready':
        return this.#announce(effect.vertex)

      case 'dropped':
        return this.#host.report.dropped(effect.reason)

      case 'checkpoint':
        return this.#applyCheckpoint(effect.checkpoint, effect.batch)

      case 'mismatch':
        void this.#resource.end(dagError('checkpoint-mismatch'))
        return

      case 'propose':
        return this.#propose(effect.summary)

      case 'approve':
        return this.#storeAndApprove(effect.id, effect.batch)
    }
  }

  #announce(vertex: wire.Vertex): void {
    for (const append of wire.appendsOf(vertex)) {
      if (this.#rules.validate(append)) {
        this.#resource.emit('vertex', toPublicVertex(append))
      }
    }
  }

  /** `summary` identifies a batch and the checkpoint that it leads to. */
  #propose(summary: Uint8Array): void {
    this.#agreement.propose(this.#agreementKey, summary, this.#resource.closed).catch((error) => {
      // Another proposal has won or has replaced ours, or we have closed.
      if (['declined', 'not-found'].includes(error.code) || this.#resource.closed.aborted) {
        return
      }

      this.#host.report.failure('proposing a batch')(error)
      this.#runner.dispatch({ kind: 'proposalFailed' })
    })
  }

  /**
   * Approves a proposed batch once it has been stored. If the batch is decided, other members may
   * ask us for it, and we must be able to supply it even after a reload.
   */
  #storeAndApprove(proposalId: string, batch: Batch): void {
    this.#store.saveBatch(batch)

    // If the write fails, the DAG has closed by the time the store settles.
    void this.#store.settled().then(() => {
      if (!this.#resource.closed.aborted) {
        this.#agreement.approve(proposalId)
      }
    })
  }

  /**
   * Stores a new checkpoint, settles the calls of `append` that it decides, and emits the events.
   * `batch` is undefined if we were behind, and have downloaded the checkpoint without its batch.
   */
  #applyCheckpoint(checkpoint: wire.Checkpoint, batch: Batch | undefined): void {
    const { number } = checkpoint
    this.#store.saveCheckpoint(checkpoint)
    this.#data = copyData(checkpoint)

    if (batch !== undefined) {
      this.#announceFinal(batch)
    }

    this.#resource.emit('checkpoint', { number, isSkipped: batch === undefined })

    // The machine can pass several checkpoints at once, and then reports them one by one. A later
    // one may still settle calls of `append`, so the remaining steps wait for the newest.
    const isNewest = checkpoint === this.#machine.checkpoint
    if (!isNewest) {
      return
    }

    this.appender.reviewCalls()

    if (!this.#machine.isBehind) {
      this.#caughtUp.resolve()
    }
  }

  #announceFinal(batch: Batch): void {
    // The machine applies a batch only after `#receiveDecision` has recorded its decision.
    const finals = toFinalVertices(batch, this.#decisions.get(batch.number) as Decision)
    const own = finals.filter(({ author }) => author === this.#host.self.id)
    this.#ownFinals.set(batch, new Map(own.map((final) => [final.id, final])))

    for (const final of finals) {
      this.#resource.emit('final', final)
    }
  }

  #findOwnFinal(id: string, checkpoint: number): FinalVertex | undefined {
    const batch = this.#machine.history.find(({ number }) => number === checkpoint)
    return batch && this.#ownFinals.get(batch)?.get(id)
  }
}
