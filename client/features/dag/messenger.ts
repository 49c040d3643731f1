// Carries the messages of one DAG between this client and the other members, for shared-dag.ts. It
// verifies the vertices in incoming messages, and limits how much verification
// time and upload bandwidth one member can use.
//
// The DAG's *agreement* says who the members are, and which of them vote (the *validators*).

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { concat, equalBytes, utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import * as t from '../../../protocol/core/base/formats/codec.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import { weightOf } from '../../../protocol/features/dag/batch.ts'
import * as wire from '../../../protocol/features/dag/crypto/wire.ts'
import { BATCH_BYTES_MAX, unverifiedBytesMax } from '../../../protocol/features/dag/limits.ts'
import type { Endpoint, FeatureHost } from '../../host/index.ts'
import type { AgreementAccess } from '../agreement/index.ts'

/**
 * Members ask each other for missing vertices and checkpoints. To limit our upload, we send each
 * member only one message above this size at a time.
 */
const LARGE_ANSWER_BYTES = 64 * KIB
/** Each waiting message is charged this many extra bytes, so that tiny ones are limited too. */
const MESSAGE_OVERHEAD_BYTES = KIB

export interface MessengerOwner {
  /** The hash that identifies the DAG. Every message begins with it. */
  readonly scope: string
  /** Vertices whose signatures need no second check, by id. */
  readonly verifiedVertices: ReadonlyMap<string, wire.Vertex>
  readonly closed: AbortSignal
  onMessage(from: Endpoint, message: wire.Message): void
  /** Called if verifying or handling a message throws. The owner must then close the DAG. */
  onFailure(error: WaypostError): unknown
}

/** One member's messages that wait for verification. */
interface Inbox {
  readonly queue: SerialQueue
  bytes: number
}

export class Messenger {
  readonly #host: FeatureHost
  readonly #agreement: AgreementAccess
  readonly #owner: MessengerOwner
  readonly #prefix: Uint8Array
  /** Each member has its own inbox, so that a flood delays only its sender. */
  readonly #inboxes = new Map<string, Inbox>()
  /**
   * Verifies the messages of all members that do not vote, one at a time. However many they are,
   * they together get as much verification time as one validator.
   */
  readonly #nonValidatorQueue = new SerialQueue()
  /** The members to whom a large answer is on its way. They get no other until it has arrived. */
  readonly #receivingLargeAnswer = new Set<string>()

  constructor(host: FeatureHost, agreement: AgreementAccess, owner: MessengerOwner) {
    this.#host = host
    this.#agreement = agreement
    this.#owner = owner
    this.#prefix = utf8(owner.scope)
  }

  /** True while messages from validators are waiting for verification. */
  hasBacklog(): boolean {
    return this.#agreement.validators().some((id) => this.#inboxes.has(id))
  }

  /** Queues a message for verification. Messages for other DAGs are ignored. */
  receive(from: Endpoint, bytes: Uint8Array): void {
    if (!equalBytes(bytes.subarray(0, this.#prefix.length), this.#prefix)) {
      return
    }

    const isMember = this.#agreement.endpoints().some(({ id }) => id === from.id)
    if (!isMember) {
      return this.#host.report.dropped('not-a-member')
    }

    const inbox = this.#inboxes.get(from.id) ?? { bytes: 0, queue: new SerialQueue() }
    const cost = bytes.length + MESSAGE_OVERHEAD_BYTES
    if (inbox.bytes + cost > unverifiedBytesMax(from.id, this.#agreement)) {
      return this.#host.report.dropped('rate-limited')
    }

    this.#inboxes.set(from.id, inbox)
    inbox.bytes += cost

    const handleMessage = async () => {
      const message = await this.#verifyInTurn(from, bytes.subarray(this.#prefix.length))

      inbox.bytes -= cost
      if (inbox.bytes === 0) {
        this.#inboxes.delete(from.id)
      }

      this.#deliver(from, message)
    }

    inbox.queue.run(handleMessage).catch(this.#owner.onFailure)
  }

  /** Verifies a validator's message at once. Those of other members wait in a shared queue. */
  #verifyInTurn(from: Endpoint, bytes: Uint8Array): Promise<wire.Message | undefined> {
    const isValidator = this.#agreement.validators().includes(from.id)
    if (isValidator) {
      return this.verify(bytes)
    }

    return this.#nonValidatorQueue.run(() => this.verify(bytes))
  }

  #deliver(from: Endpoint, message: wire.Message | undefined): void {
    if (this.#owner.closed.aborted) {
      return
    }

    if (message === undefined) {
      this.#host.report.dropped('malformed')
    } else {
      this.#owner.onMessage(from, message)
    }
  }

  /**
   * Decodes a message, and verifies its vertices. Resolves to undefined if it is invalid, or the
   * DAG has closed.
   */
  async verify(bytes: Uint8Array): Promise<wire.Message | undefined> {
    const message = t.tryDecode(wire.MESSAGE, bytes)
    if (message?.kind !== 'vertices') {
      return message
    }

    const { scope, verifiedVertices, closed } = this.#owner
    const vertices: wire.Vertex[] = []
    let weight = 0

    for (const encoded of message.vertices) {
      const vertex = await wire.checkVertex(this.#host.suite, scope, encoded, verifiedVertices)
      if (vertex === undefined || closed.aborted) {
        return undefined
      }

      // No honest message exceeds a batch, and its appends are all validated in one go.
      weight += weightOf(vertex)
      if (weight > BATCH_BYTES_MAX) {
        return undefined
      }

      vertices.push(vertex)
    }

    return { kind: 'vertices', vertices }
  }

  send(to: Endpoint, message: wire.Message): void {
    const bytes = concat([this.#prefix, wire.encodeMessage(message)])

    // A `sync` message is our own request for vertices, and so is never held back.
    const isLargeAnswer = message.kind !== 'sync' && bytes.length > LARGE_ANSWER_BYTES
    if (!isLargeAnswer) {
      void this.#transmit(to, bytes)
      return
    }

    // A further answer is dropped. The member asks again for whatever it still lacks.
    if (!this.#receivingLargeAnswer.has(to.id)) {
      this.#receivingLargeAnswer.add(to.id)
      void this.#transmit(to, bytes).then(() => this.#receivingLargeAnswer.delete(to.id))
    }
  }

  /** Resolves once the message has arrived or is lost. */
  #transmit(to: Endpoint, bytes: Uint8Array): Promise<void> {
    return this.#host.peers
      .send(to, bytes, { share: 'consensus', waitsForKeys: true })
      .catch((error: WaypostError) => {
        // Members come and go, and request whatever they have missed.
        if (error.code !== 'peer-unreachable') {
          this.#host.report.failure('sending to a member')(error)
        }
      })
  }
}
