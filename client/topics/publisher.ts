// Implements `Topic.send`: validates the arguments, signs messages in order, and waits for the relay to
// confirm each one.

import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { PRIORITIES } from '../../protocol/core/base/priority-queue.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { FULL, take } from '../../protocol/core/base/token-bucket.ts'
import type { GossipEffect, GossipInput } from '../../protocol/topics/gossip/types.ts'
import { costOf, INFLATED_BYTES_MAX, PUBLISH_RATE } from '../../protocol/topics/limits.ts'
import { checkChoice, checkOptions, nowMs, type SendOptions, setAlarm } from '../core/index.ts'
import { type TopicCodec, tooLarge } from './codec.ts'

export interface PublisherPorts {
  readonly name: string
  readonly codec: TopicCodec
  /** Aborted when the topic closes, with the error that `send` rejects with. */
  readonly closed: AbortSignal
  edgeTime(): Promise<number>
  compressFromBytes(): number
  dispatch(input: GossipInput): void
}

export class Publisher {
  readonly #ports: PublisherPorts
  readonly #answers = new Map<string, PromiseWithResolvers<void>>()
  readonly #pending = new Set<PromiseWithResolvers<void>>()
  /**
   * The ids of our last confirmed reliable message and of later ones that may still succeed. The next message
   * names the newest as its predecessor.
   */
  #chain: string[] = []
  #signed: Promise<unknown> = Promise.resolve()
  #paidUntilMs = FULL

  constructor(ports: PublisherPorts) {
    this.#ports = ports
    ports.closed.addEventListener('abort', () => {
      for (const { reject } of this.#pending) reject(ports.closed.reason)
    })
  }

  async send(value: unknown, options: SendOptions = {}): Promise<void> {
    checkOptions('send', options, ['timeoutMs', 'signal', 'priority', 'reliable'])
    checkChoice('send: priority', options.priority ?? 'normal', PRIORITIES)
    this.#ports.closed.throwIfAborted()
    const plain = encodeCbor([value], 'message')
    if (plain.length > INFLATED_BYTES_MAX) throw tooLarge(plain.length)
    const { priority = 'normal', reliable = true, timeoutMs = DEFAULT_TIMEOUT_MS, signal } = options
    const { codec, edgeTime, compressFromBytes, dispatch } = this.#ports
    const answer = Promise.withResolvers<void>()
    let id: string | undefined
    const abort = () => answer.reject(new WaypostError('aborted', 'send: aborted', { cause: signal?.reason }))
    const alarm = setAlarm(nowMs() + timeoutMs, () => answer.reject(timedOut(timeoutMs)))
    signal?.addEventListener('abort', abort)
    this.#pending.add(answer)
    if (signal?.aborted) abort()
    const publish = async () => {
      const timeMs = await edgeTime()
      const flags = { priority, isReliable: reliable }
      const signed = await codec.sign(plain, flags, compressFromBytes(), timeMs, this.#chain.at(-1))
      if (!this.#pending.has(answer)) return
      this.#charge(costOf(signed.message))
      id = signed.message.id
      this.#answers.set(id, answer)
      if (reliable) this.#chain.push(id)
      dispatch({ kind: 'publish', ...signed })
    }
    this.#signed = this.#signed.then(publish).catch(answer.reject)
    await answer.promise.finally(() => {
      alarm.cancel()
      signal?.removeEventListener('abort', abort)
      this.#pending.delete(answer)
      if (id === undefined || !this.#answers.delete(id)) return
      this.#unchain(id)
      dispatch({ kind: 'cancel', id })
    })
  }

  answered(effect: Extract<GossipEffect, { kind: 'sent' | 'refused' }>): void {
    const answer = this.#answers.get(effect.id)
    this.#answers.delete(effect.id)
    if (effect.kind === 'sent') {
      this.#chain.splice(0, Math.max(0, this.#chain.indexOf(effect.id)))
      return answer?.resolve()
    }
    this.#unchain(effect.id)
    const { reason, retryAfterMs } = effect
    const topic = `the topic '${this.#ports.name}'`
    if (reason === 'rate-limited')
      answer?.reject(new WaypostError(reason, `send: ${topic} is at its rate limit`, { retryAfterMs }))
    else if (reason === 'stale')
      answer?.reject(
        new WaypostError(
          'timeout',
          `send: the relay refused the message as stale; this device was asleep, or its clock disagrees with the edge's`,
          { hint: 'The client corrects its clock automatically. Send the message again.' },
        ),
      )
    else
      answer?.reject(
        new WaypostError(reason, `send: this user has read-only access to ${topic}`, {
          hint: READ_ONLY_HINT,
        }),
      )
  }

  /** Resolves once every message sent so far has been confirmed or has failed. */
  flush(): Promise<unknown> {
    return Promise.allSettled([...this.#pending].map(({ promise }) => promise))
  }

  /** Subscribers must not wait for a message whose `send` has failed. */
  #unchain(id: string): void {
    this.#chain = this.#chain.filter((other) => other !== id)
  }

  #charge(cost: number): void {
    const paid = take(this.#paidUntilMs, PUBLISH_RATE, cost, nowMs())
    if (!paid.ok)
      throw new WaypostError(
        'rate-limited',
        `send: each client may send at most ${PUBLISH_RATE.perSecond} messages or kilobytes a second to a topic`,
        {
          retryAfterMs: paid.retryAfterMs,
        },
      )
    this.#paidUntilMs = paid.paidUntilMs
  }
}

const READ_ONLY_HINT =
  "The user's access must include the right 'send', and must not list the topic in `readOnly`."

function timedOut(timeoutMs: number): WaypostError {
  return new WaypostError(
    'timeout',
    `send: the relay did not confirm the message within ${timeoutMs} ms; subscribers with direct links may have it`,
  )
}
