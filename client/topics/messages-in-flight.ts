// Follows the messages that publisher.ts has signed for a topic, and settles their `send` calls.
//
// A message is *accepted* once the topic's relay at the edge has acknowledged it. With the
// `confirmations` option, it then waits for that many linked subscribers to say that they have it.
// It fails if the relay refuses it, and is cancelled if its caller stops waiting.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type {
  GossipInput,
  PublishOutcome,
  PublishRefusal,
} from '../../protocol/topics/gossip/types.ts'
import type { MessageFlags, TopicMessage } from '../../protocol/topics/message.ts'
import { PredecessorChain } from './predecessor-chain.ts'

/** How far a message has got. */
export interface SendProgress {
  /** Undefined until the message has been signed. */
  id?: string
  /** The id that the message had first, if it has been signed again with a new timestamp. */
  originalId?: string
  isAccepted: boolean
  /** The number of peers that have confirmed the message so far. */
  confirmations: number
  readonly confirmationsNeeded: number
}

export interface OutgoingMessage {
  /** The encoded value, before compression and encryption. */
  readonly plain: Uint8Array
  readonly flags: Omit<MessageFlags, 'isCompressed'>
  readonly progress: SendProgress
  /** We settle this when the message has succeeded or failed. */
  readonly outcome: PromiseWithResolvers<void>
  /** Aborted when the caller stops waiting. */
  readonly callSignal: AbortSignal
  onSigned(message: TopicMessage): void
}

export class MessagesInFlight {
  readonly #topic: string
  /** Passes an input to the gossip machine, which sends the messages. */
  readonly #dispatch: (input: GossipInput) => void
  /** The signed messages whose `send` has not settled, by id. */
  readonly #awaitingOutcome = new Map<string, OutgoingMessage>()
  /** Each reliable message names the one before it, so that subscribers can detect gaps. */
  readonly #predecessors = new PredecessorChain()

  constructor(topic: string, dispatch: (input: GossipInput) => void) {
    this.#topic = topic
    this.#dispatch = dispatch
  }

  /** The id that the next message names as its predecessor. */
  get lastReliableId(): string | undefined {
    return this.#predecessors.last
  }

  /** Starts to follow a message that has just been signed with this id. */
  add(id: string, outgoing: OutgoingMessage): void {
    outgoing.progress.id = id
    this.#awaitingOutcome.set(id, outgoing)

    if (outgoing.flags.isReliable) {
      this.#predecessors.add(id)
    }
  }

  /** A message that still awaits its outcome when its call ends has timed out or was aborted. */
  cancelIfUnsettled({ id, isAccepted }: SendProgress): void {
    if (id === undefined || !this.#awaitingOutcome.has(id)) {
      return
    }

    this.#awaitingOutcome.delete(id)

    if (!isAccepted) {
      this.#predecessors.onFailed(id)
    }

    this.#dispatch({ kind: 'cancel', id })
  }

  /** Handles the relay's acceptance or refusal, or a neighbour's confirmation. */
  onOutcome(effect: PublishOutcome): void {
    switch (effect.kind) {
      case 'accepted':
        return this.#onAccepted(effect.id)
      case 'confirmed':
        return this.#onConfirmed(effect.id, effect.count)
      case 'refused':
        return this.#onRefused(effect)
    }
  }

  #onAccepted(id: string): void {
    this.#predecessors.onAccepted(id)

    const progress = this.#awaitingOutcome.get(id)?.progress
    if (progress === undefined) {
      return
    }

    progress.isAccepted = true

    const needed = progress.confirmationsNeeded
    if (needed === 0) {
      this.#succeed(id)
    } else {
      this.#dispatch({ kind: 'collectConfirmations', id, needed })
    }
  }

  #onConfirmed(id: string, count: number): void {
    const progress = this.#awaitingOutcome.get(id)?.progress
    if (progress === undefined) {
      return
    }

    progress.confirmations = count

    if (count === progress.confirmationsNeeded) {
      this.#succeed(id)
    }
  }

  #onRefused(refusal: PublishRefusal): void {
    const outgoing = this.takeRefused(refusal.id)

    // A message that was signed again may have arrived under its first id.
    const mayHaveArrived = refusal.mayHaveArrived || outgoing?.progress.originalId !== undefined
    outgoing?.outcome.reject(refusalError({ ...refusal, mayHaveArrived }, this.#topic))
  }

  #succeed(id: string): void {
    this.#awaitingOutcome.get(id)?.outcome.resolve()
    this.#awaitingOutcome.delete(id)
  }

  /** Forgets an id that the relay has refused. Returns its message, if the caller still waits. */
  takeRefused(id: string): OutgoingMessage | undefined {
    const outgoing = this.#awaitingOutcome.get(id)
    this.#awaitingOutcome.delete(id)
    this.#predecessors.onFailed(id)

    return outgoing
  }
}

function refusalError(refusal: PublishRefusal, topic: string): WaypostError {
  const { reason, retryAfterMs, mayHaveArrived } = refusal
  if (reason === 'rate-limited') {
    return new WaypostError(reason, `send: the topic '${topic}' is at its rate limit`, {
      retryAfterMs,
    })
  }

  // `not-allowed` promises that nothing was delivered, but the user may only just have lost the
  // right.
  const code = mayHaveArrived ? 'read-only' : reason
  return new WaypostError(code, `send: this user has read-only access to the topic '${topic}'`, {
    hint: "The user's access must include the right 'send', and must not list the topic in `readOnly`.",
  })
}
