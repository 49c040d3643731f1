// Implements `Topic.send`. It validates the arguments, signs the messages in order, and hands them
// to the gossip machine, which sends them to the relay and to our neighbours. subscription.ts runs
// that machine, and reports the outcomes back through `onOutcome` and `signAgain`.
//
// A `send` resolves once the relay has accepted its message, and that has as many confirmations as
// the caller has asked for. It rejects if the relay refuses the message, or the caller stops
// waiting.

import { PRIORITIES } from '../../../protocol/core/base/containers/priority-queue.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { SerialQueue, sleep } from '../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { RateLimiter } from '../../../protocol/core/base/token-bucket.ts'
import { DEGREE_MAX } from '../../../protocol/features/connections/limits.ts'
import type {
  GossipInput,
  PublishOutcome,
  PublishRefusal,
} from '../../../protocol/features/topics/gossip/types.ts'
import {
  INFLATED_BYTES_MAX,
  messageCost,
  PUBLISH_RATE,
  rateFor,
} from '../../../protocol/features/topics/limits.ts'
import type { MessageFlags, TopicMessage } from '../../../protocol/features/topics/message.ts'
import { checkChoice, checkOptions, nowMs, within } from '../../host/index.ts'
import type { TopicSendOptions } from './api.ts'
import { messageTooLargeError, type TopicCodec } from './codec.ts'

export interface PublisherPorts {
  readonly name: string
  readonly hasMesh: boolean
  readonly codec: TopicCodec
  /** Aborted when the topic closes, which ends the pending `send` calls. */
  readonly closed: AbortSignal
  /** Resolves to the time on the edge's clock. After a sleep, that may take a reconnect. */
  waitForEdgeTime(): Promise<number>
  /** Returns the minimum size of a message that is worth compressing. */
  compressFromBytes(): number
  dispatch(input: GossipInput): void
  /** Counts a lost message in the client's metrics. */
  dropped(reason: string): void
  /** Observes a signed message, and the result of sending it. */
  trace(message: TopicMessage, result: Promise<void>): void
}

/** How far a message has got. */
interface SendProgress {
  /** Undefined until the message has been signed. */
  id?: string
  /** The id that the message had first, if it has been signed again with a new timestamp. */
  originalId?: string
  isAccepted: boolean
  /** The number of peers that have confirmed the message so far. */
  confirmations: number
  readonly confirmationsNeeded: number
}

interface OutgoingMessage {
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

/** The pause before `announceLastMessage` tries again. */
const ANNOUNCE_RETRY_MS = 1_000

/** A message's body is a list with the application's value, or an empty list if it has none. */
function encodeBody(values: [unknown] | []): Uint8Array {
  return encodeCbor(values, 'message')
}

export class Publisher {
  readonly #ports: PublisherPorts
  /** The signed messages whose `send` has not settled, by id. */
  readonly #awaitingOutcome = new Map<string, OutgoingMessage>()
  /**
   * The id of the last reliable message that was accepted, followed by those of later ones that may
   * still fail. The next message names the last of them as its predecessor. One that has failed
   * must not be named, because subscribers would wait for it.
   */
  #predecessors: string[] = []
  /** The promises of all unsettled `send` calls, including those not yet signed. */
  readonly #unsettledCalls = new Set<Promise<void>>()
  readonly #signing = new SerialQueue()
  readonly #limiter = new RateLimiter()
  #isAnnouncing = false

  constructor(ports: PublisherPorts) {
    this.#ports = ports
  }

  async send(value: unknown, options: TopicSendOptions = {}): Promise<void> {
    checkSendOptions(options, this.#ports)
    this.#ports.closed.throwIfAborted()

    const plain = encodeBody([value])
    if (plain.length > INFLATED_BYTES_MAX) {
      throw messageTooLargeError(plain.length)
    }

    await this.#publish(plain, options)
  }

  /**
   * Called after a switch to another edge, whose subscribers may lack what we sent at the old one.
   * It publishes an empty message that names our last message as its predecessor, so that they can
   * detect the gap.
   */
  async announceLastMessage(): Promise<void> {
    if (this.#predecessors.length === 0 || this.#isAnnouncing) {
      return
    }

    this.#isAnnouncing = true

    while (!this.#ports.closed.aborted) {
      const result = await this.#publishAnnouncement()
      if (result === 'done') {
        break
      }

      await sleep(ANNOUNCE_RETRY_MS)
    }

    this.#isAnnouncing = false
  }

  async #publishAnnouncement(): Promise<'done' | 'try again'> {
    try {
      await this.#publish(encodeBody([]), {})
    } catch (error) {
      const code = error instanceof WaypostError ? error.code : undefined
      if (code === 'timeout' || code === 'rate-limited') {
        return 'try again'
      }

      if (!this.#ports.closed.aborted) {
        this.#ports.dropped(code ?? 'internal')
      }
    }

    return 'done'
  }

  /** Queues a message for signing, and resolves once it is accepted and has its confirmations. */
  async #publish(plain: Uint8Array, options: TopicSendOptions): Promise<void> {
    const { priority = 'normal', reliable = true, timeoutMs = DEFAULT_TIMEOUT_MS, signal } = options
    const { closed, trace } = this.#ports
    const flags = { priority, isReliable: reliable }
    const confirmationsNeeded = options.confirmations ?? 0
    const progress: SendProgress = { isAccepted: false, confirmations: 0, confirmationsNeeded }

    const timeoutError = () => sendTimeoutError(timeoutMs, progress)
    const deadline = { timeoutMs, signal, closed, sendsMessage: true, timeoutError }

    // The call settles with the outcome, or earlier on a timeout, an abort or a close. Signing is
    // asynchronous, so `call` is assigned by the time that `onSigned` runs.
    const call: Promise<void> = within('send', deadline, (callSignal) => {
      const outcome = Promise.withResolvers<void>()
      const onSigned = (message: TopicMessage): void => trace(message, call)
      this.#signInTurn({ plain, flags, progress, outcome, callSignal, onSigned })
      return outcome.promise
    })

    this.#unsettledCalls.add(call)

    await call.finally(() => {
      this.#unsettledCalls.delete(call)
      this.#cancelIfUnsettled(progress)
    })
  }

  #signInTurn(outgoing: OutgoingMessage): void {
    this.#signing.run(() => this.#signAndDispatch(outgoing)).catch(outgoing.outcome.reject)
  }

  /** Signs a message and hands it to the gossip machine, unless the caller has stopped waiting. */
  async #signAndDispatch(outgoing: OutgoingMessage): Promise<void> {
    const { codec, waitForEdgeTime, compressFromBytes, dispatch } = this.#ports
    const { plain, flags, progress } = outgoing

    const edgeMs = await waitForEdgeTime()
    const signed = await codec.sign(plain, {
      flags,
      compressFromBytes: compressFromBytes(),
      edgeNowMs: edgeMs,
      previousId: this.#predecessors.at(-1),
      originalId: progress.originalId,
    })

    if (outgoing.callSignal.aborted) {
      return
    }

    this.#chargeRateLimit(signed.message)

    const { id } = signed.message
    progress.id = id
    this.#awaitingOutcome.set(id, outgoing)

    if (flags.isReliable) {
      this.#predecessors.push(id)
    }

    outgoing.onSigned(signed.message)
    dispatch({ kind: 'publish', ...signed })
  }

  /** Throws if this client has exceeded its own rate limit. */
  #chargeRateLimit(message: TopicMessage): void {
    const paid = this.#limiter.take(rateFor(PUBLISH_RATE, message), messageCost(message), nowMs())
    if (!paid.ok) {
      throw new WaypostError(
        'rate-limited',
        `send: each client may send at most ${PUBLISH_RATE.perSecond} messages or kilobytes per second to a topic`,
        { retryAfterMs: paid.retryAfterMs },
      )
    }
  }

  // ---- outcomes ---------------------------------------------------------------------------------

  /**
   * Called when the relay has refused a message because of its timestamp, as happens after the
   * device has slept. Signs the message again with the current time, which gives it a new id.
   */
  signAgain(id: string): void {
    const outgoing = this.#takeFailed(id)
    if (outgoing !== undefined) {
      outgoing.progress.originalId ??= id
      this.#signInTurn(outgoing)
    }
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
    // An accepted message can no longer fail, so no earlier one will be needed as a predecessor.
    this.#predecessors.splice(0, Math.max(0, this.#predecessors.indexOf(id)))

    const progress = this.#awaitingOutcome.get(id)?.progress
    if (progress === undefined) {
      return
    }

    progress.isAccepted = true

    const needed = progress.confirmationsNeeded
    if (needed === 0) {
      this.#succeed(id)
    } else {
      this.#ports.dispatch({ kind: 'collectConfirmations', id, needed })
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
    const outgoing = this.#takeFailed(refusal.id)

    // A message that was signed again may have arrived under its first id.
    const mayHaveArrived = refusal.mayHaveArrived || outgoing?.progress.originalId !== undefined
    outgoing?.outcome.reject(refusalError({ ...refusal, mayHaveArrived }, this.#ports.name))
  }

  #succeed(id: string): void {
    this.#awaitingOutcome.get(id)?.outcome.resolve()
    this.#awaitingOutcome.delete(id)
  }

  /** A message that still awaits its outcome when its call ends has timed out or was aborted. */
  #cancelIfUnsettled({ id, isAccepted }: SendProgress): void {
    if (id === undefined || !this.#awaitingOutcome.delete(id)) {
      return
    }

    if (!isAccepted) {
      this.#takeFailed(id)
    }

    this.#ports.dispatch({ kind: 'cancel', id })
  }

  /** Forgets an id that will not be accepted. Returns its message, if the caller still waits. */
  #takeFailed(id: string): OutgoingMessage | undefined {
    const outgoing = this.#awaitingOutcome.get(id)
    this.#awaitingOutcome.delete(id)
    this.#predecessors = this.#predecessors.filter((other) => other !== id)

    return outgoing
  }

  /** Resolves once every message sent so far has succeeded or failed. */
  flush(): Promise<unknown> {
    return Promise.allSettled(this.#unsettledCalls)
  }
}

function checkSendOptions(options: TopicSendOptions, { hasMesh }: PublisherPorts): void {
  checkOptions('send', options, ['timeoutMs', 'signal', 'priority', 'reliable', 'confirmations'])
  checkChoice('send: priority', options.priority ?? 'normal', PRIORITIES)

  const { confirmations = 0 } = options
  if (!Number.isInteger(confirmations) || confirmations < 0 || confirmations > DEGREE_MAX) {
    throw new RangeError(`send: confirmations must be a whole number from 0 to ${DEGREE_MAX}`)
  }

  if (confirmations > 0 && options.reliable === false) {
    throw new TypeError('send: an unreliable message cannot have confirmations')
  }

  if (confirmations > 0 && !hasMesh) {
    throw new TypeError('send: only neighbours can confirm, so open the topic with `mesh: true`')
  }
}

function sendTimeoutError(timeoutMs: number, progress: SendProgress): WaypostError {
  const { confirmations, confirmationsNeeded, isAccepted } = progress
  if (isAccepted) {
    return new WaypostError(
      'timeout',
      `send: the relay accepted the message, but only ${confirmations} of ${confirmationsNeeded} peers confirmed it within ${timeoutMs} ms`,
      {
        hint: 'Do not send it again. Only subscribers with a direct link to this client can confirm.',
      },
    )
  }

  return new WaypostError(
    'timeout',
    `send: the relay did not confirm the message within ${timeoutMs} ms; some subscribers may have it`,
  )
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
