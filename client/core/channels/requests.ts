// Matches incoming replies to our requests, and sends our replies to the requests of peers. A
// requester that stops waiting sends a cancellation, which aborts the signal of the listeners.
//
// No listener sees a reply or a cancellation, so we acknowledge those at once, by calling
// `handling.finish()`.

import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import { interruptedError, WaypostError } from '../../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import {
  type Cancel,
  encodeMessage,
  type Reply as ReplyMessage,
  type Request,
} from '../../../protocol/core/channels/messages.ts'
import { LINK_TTL_MS } from '../../../protocol/core/link/limits.ts'
import type { CallOptions, Via } from '../api.ts'
import { setDeadline } from '../base/deadline.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { cancellations, FAILED, logToConsole, report } from '../base/listeners.ts'
import { type ChannelMessage, checkSize, type ReceivedMessage } from './messages.ts'
import type { ChannelOwner, OwnerSendOptions } from './owner.ts'

/**
 * Reports an error that a request's listener has thrown. Throwing is a normal way to decline a
 * request, so outside a page the error is only logged. An uncaught error would end a Node process.
 */
export function reportDeclined(error: unknown): typeof FAILED {
  const isOutsidePage = typeof document === 'undefined'
  return isOutsidePage ? logToConsole(error) : report(error)
}

/** Calls the owner's `send`, and records that the application is active. */
type Transmit = (bytes: Uint8Array, options: OwnerSendOptions) => Promise<Via>

interface SentRequest {
  /** The only endpoint whose reply is accepted. */
  readonly endpoint: Endpoint
  readonly requestNumber: number
  /** Rejects if the request cannot be delivered. */
  readonly sending: Promise<unknown>
}

interface PendingRequest {
  readonly endpoint: Endpoint
  readonly resolve: (reply: unknown) => void
  readonly reject: (error: unknown) => void
}

/**
 * A request can be held up behind slow listeners, but its cancellation is not, and so may arrive
 * first. We remember this many such cancellations. If one has been forgotten by the time its
 * request arrives, the request is answered as usual.
 */
const EARLY_CANCELLATIONS_MAX = 1_000

const endpointKey = ({ id, connectionId }: Endpoint) => `${id} ${connectionId} `

/** Identifies a peer's request. The result begins with the key of its endpoint. */
const requestKey = (endpoint: Endpoint, requestNumber: number) =>
  endpointKey(endpoint) + requestNumber

export class Requests {
  readonly #owner: ChannelOwner
  readonly #transmit: Transmit
  /** Our requests that have no reply yet, by number. */
  readonly #outgoing = new Map<number, PendingRequest>()
  /** The requests of peers that still need an answer, by `requestKey`. */
  readonly #incoming = new Map<string, AbortController>()
  readonly #cancelledEarly = new BoundedMap<string, true>(EARLY_CANCELLATIONS_MAX)

  constructor(owner: ChannelOwner, transmit: Transmit) {
    this.#owner = owner
    this.#transmit = transmit
  }

  // ---- our requests -----------------------------------------------------------------------------

  /** Waits for the reply to a request that has been sent. */
  async waitForReply(
    { endpoint, requestNumber, sending }: SentRequest,
    { timeoutMs = DEFAULT_TIMEOUT_MS, signal }: CallOptions,
  ): Promise<unknown> {
    const { promise, resolve, reject } = Promise.withResolvers<unknown>()

    const hint = 'The peer may be frozen or slow, or may not listen on this channel.'
    const cancelDeadline = setDeadline({ timeoutMs, signal }, (reason) => {
      if (reason === 'timeout') {
        reject(new WaypostError(reason, `request: no answer within ${timeoutMs} ms`, { hint }))
      } else {
        reject(new WaypostError(reason, 'request: aborted', { cause: signal?.reason }))
      }
    })

    this.#outgoing.set(requestNumber, { endpoint, resolve, reject })
    sending.catch(reject)

    try {
      return await promise
    } catch (error) {
      const { code } = error as WaypostError
      const hasGivenUp = code === 'aborted' || code === 'timeout'

      // On a private route, which carries few messages, a cancellation is not worth sending.
      if (hasGivenUp && !this.#owner.cancelsSilently) {
        this.#send(endpoint, { kind: 'cancel', requestNumber })
      }

      throw error
    } finally {
      cancelDeadline()
      this.#outgoing.delete(requestNumber)
    }
  }

  /** Settles our request with the peer's reply. */
  onReply(reply: ReceivedMessage<ReplyMessage>): void {
    const { endpoint, requestNumber, hasFailed, value, handling } = reply
    handling.finish()
    this.#owner.client.messageLog?.received(reply)

    const request = this.#outgoing.get(requestNumber)
    if (request === undefined || endpointKey(request.endpoint) !== endpointKey(endpoint)) {
      return this.#owner.client.dropped('stale')
    }

    if (hasFailed) {
      const problem = "request: the peer's listener or schema failed"
      request.reject(new WaypostError('declined', problem))
    } else {
      request.resolve(value)
    }
  }

  // ---- the requests of peers --------------------------------------------------------------------

  /** Starts tracking a peer's request, and returns the signal for its listeners. */
  onRequest({ endpoint, requestNumber }: ReceivedMessage<Request>): AbortSignal {
    const key = requestKey(endpoint, requestNumber)
    const controller = new AbortController()

    if (this.#cancelledEarly.get(key)) {
      controller.abort()
    } else {
      this.#incoming.set(key, controller)
    }

    return controller.signal
  }

  /** Stops tracking a peer's request, because it has been answered or rejected. */
  forget({ endpoint, requestNumber }: ReceivedMessage<Request>): void {
    this.#incoming.delete(requestKey(endpoint, requestNumber))
  }

  /** Handles a peer's cancellation of its request. */
  onCancel({ endpoint, requestNumber, handling }: ReceivedMessage<Cancel>): void {
    handling.finish()

    const key = requestKey(endpoint, requestNumber)
    if (this.#incoming.has(key)) {
      this.#abort(key, 'aborted', 'the peer has stopped waiting for an answer')
    } else {
      // The request may still be on its way. `onRequest` then finds it cancelled.
      this.#cancelledEarly.set(key, true)
    }
  }

  #abort(key: string, code: WaypostError['code'], problem: string): void {
    const reason = new WaypostError(code, problem, { hint: 'The request needs no answer.' })
    cancellations.add(reason) // A listener that throws this reason is not reported as faulty.
    this.#incoming.get(key)?.abort(reason)
    this.#incoming.delete(key)
  }

  /**
   * Replies to a request with the first listener result that is not undefined. `results` has one
   * entry for each listener, which is `FAILED` if it threw.
   */
  sendReply(message: ChannelMessage<unknown, Request>, results: readonly unknown[]): void {
    const { endpoint, requestNumber, signal } = message
    if (signal?.aborted) {
      return
    }

    this.forget(message)
    const value = results.find((result) => result !== undefined && result !== FAILED)

    // A listener that threw fails the request only if no other listener has an answer.
    const hasFailed = value === undefined && results.includes(FAILED)

    try {
      this.#send(endpoint, { kind: 'reply', requestNumber, hasFailed, value })
    } catch (error) {
      // The listener returned something that cannot be sent, so the request fails.
      this.#send(endpoint, { kind: 'reply', requestNumber, hasFailed: true })
      reportDeclined(error)
    }
  }

  /**
   * Sends a reply or a cancellation. We do not know how long the peer will wait, so it gets the
   * maximum timeout that a link allows.
   */
  #send(to: Endpoint, body: ReplyMessage | Cancel): void {
    const { room, client } = this.#owner
    const bytes = encodeMessage(room, body)
    checkSize('reply', bytes) // Only a reply can be too large.

    const sending = this.#transmit(bytes, { to, timeoutMs: LINK_TTL_MS, isUnordered: true })
    if (body.kind === 'reply') {
      client.messageLog?.sent({ ...body, room, to, size: bytes.length }, sending)
    }

    // If the peer is gone, the request has already ended on its side.
    sending.catch(() => this.#owner.client.dropped('no-such-member'))
  }

  // ---- ending requests in both directions -------------------------------------------------------

  /** Ends the unanswered requests to and from the endpoint. */
  endpointLeft(departed: Endpoint): void {
    const departedKey = endpointKey(departed)
    for (const { endpoint, reject } of this.#outgoing.values()) {
      if (endpointKey(endpoint) === departedKey) {
        reject(new WaypostError('peer-unreachable', 'request: the peer left before it answered'))
      }
    }

    for (const key of this.#incoming.keys()) {
      if (key.startsWith(departedKey)) {
        this.#abort(key, 'peer-unreachable', 'the peer has left')
      }
    }
  }

  close(error: WaypostError): void {
    for (const { reject } of this.#outgoing.values()) {
      reject(interruptedError(error))
    }

    for (const key of this.#incoming.keys()) {
      this.#abort(key, 'closed', error.message)
    }
  }
}
