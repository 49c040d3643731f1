// Messages that a link is delivering, each with the promise that its sender waits for.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { lateError } from '../../../protocol/core/base/late-errors.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { LinkVia } from '../types.ts'

export type DeliveryOutcome = { readonly via: LinkVia } | 'timeout' | 'abandoned' | Rejection

interface Delivery {
  readonly resolve: (via: LinkVia) => void
  readonly reject: (error: WaypostError) => void
  readonly stopListening: () => void
}

export interface DeliveryCounts {
  delivered: number
  failed: number
}

export class Deliveries {
  readonly #counts: DeliveryCounts
  readonly #open = new Map<number, Delivery>()
  #lastToken = 0
  #isClosing = false

  constructor(counts: DeliveryCounts) {
    this.#counts = counts
  }

  /** Calls `start` with the token of the message. Calls `cancel` if the signal fires before the message is delivered. */
  begin(
    signal: AbortSignal | undefined,
    start: (token: number) => void,
    cancel: (token: number) => void,
  ): Promise<LinkVia> {
    const token = ++this.#lastToken
    return new Promise((resolve, reject) => {
      const abort = () => {
        this.#open.delete(token)
        cancel(token)
        reject(new WaypostError('aborted', 'send was aborted; the message may still arrive'))
      }
      signal?.addEventListener('abort', abort, { once: true })
      const stopListening = () => signal?.removeEventListener('abort', abort)
      this.#open.set(token, { resolve, reject, stopListening })
      start(token)
    })
  }

  settle(token: number, outcome: DeliveryOutcome): void {
    const isDelivered = typeof outcome === 'object'
    if (isDelivered) this.#counts.delivered++
    else if (!this.#isClosing) this.#counts.failed++
    const delivery = this.#open.get(token)
    if (delivery === undefined) return
    this.#open.delete(token)
    delivery.stopListening()
    if (isDelivered) delivery.resolve(outcome.via)
    else delivery.reject(this.#errorOf(outcome))
  }

  /** Messages that fail from now on fail because this client closes. */
  close(): void {
    this.#isClosing = true
  }

  #errorOf(outcome: 'timeout' | 'abandoned' | Rejection): WaypostError {
    if (outcome === 'timeout')
      return new WaypostError(
        'timeout',
        'the peer did not acknowledge the message in time; it may still arrive',
      )
    if (outcome !== 'abandoned') return rejectionError(outcome)
    if (this.#isClosing) return new WaypostError('closed', 'closed before the peer acknowledged')
    return new WaypostError(
      'peer-unreachable',
      'the peer left before it acknowledged the message, which may or may not have arrived',
    )
  }
}

/** The error's `cause` is the receiver's reason. */
function rejectionError(cause: Rejection): WaypostError {
  switch (cause) {
    case 'not-in-room':
      return new WaypostError('peer-unreachable', 'the peer is not in the room with us', {
        cause,
        hint: 'It may just have left.',
      })
    case 'not-allowed':
      return new WaypostError(
        'not-allowed',
        'the peer rejected the message, because we lack the right to send it',
        { cause },
      )
    case 'invalid':
      return lateError(
        'declined',
        "the peer rejected the message, because it does not match the channel's schema",
        { cause },
      )
    case 'overloaded':
      return lateError(
        'declined',
        'the peer rejected the message, because too many are already waiting for a listener there',
        { cause },
      )
    case 'unwanted':
      return lateError('declined', 'the peer rejected the message', { cause })
  }
}
