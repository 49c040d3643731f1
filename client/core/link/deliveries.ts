// Tracks the reliable messages that a link is sending, and settles the promise of each one when the
// link machine reports its outcome.
//
// A *link* is the connection to one remote client. Each message has a *send id*, the number by
// which the machine refers to it.

import { type ErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { Lane } from '../../../protocol/core/wire/frames.ts'
import type { LinkVia } from '../base/endpoint.ts'

type DeliveryFailure = 'timeout' | 'abandoned' | 'withdrawn' | Rejection

interface Delivery {
  readonly lane: Lane
  readonly resolve: (via: LinkVia) => void
  readonly reject: (error: WaypostError) => void
  readonly stopListening: () => void
}

export interface DeliveryCounts {
  delivered: number
  failed: number
  /** Number of reliable messages received. */
  received: number
  /**
   * Bytes of all frames before encryption, including acknowledgements, pings and retransmissions.
   */
  sentBytes: number
  receivedBytes: number
}

/** The messages that a link is delivering, each with the promise that its sender is waiting for. */
export class Deliveries {
  readonly #counts: DeliveryCounts
  readonly #pending = new Map<number, Delivery>()
  readonly #hasPeerLeft: () => boolean
  #lastSendId = 0
  /** Set once the link is closing. `cause` is the failure that has closed the client, if any. */
  #closing: ErrorOptions | undefined

  constructor(counts: DeliveryCounts, hasPeerLeft: () => boolean) {
    this.#counts = counts
    this.#hasPeerLeft = hasPeerLeft
  }

  /**
   * Calls `start` with the send id of the message. Calls `cancel` if the signal fires before the
   * message is delivered.
   */
  begin(
    lane: Lane,
    signal: AbortSignal | undefined,
    start: (sendId: number) => void,
    cancel: (sendId: number) => void,
  ): Promise<LinkVia> {
    const sendId = ++this.#lastSendId
    return new Promise((resolve, reject) => {
      const abort = () => {
        this.#pending.delete(sendId)
        cancel(sendId)
        reject(sendAbortedError(signal))
      }

      signal?.addEventListener('abort', abort, { once: true })
      const stopListening = () => signal?.removeEventListener('abort', abort)
      this.#pending.set(sendId, { lane, resolve, reject, stopListening })
      start(sendId)
    })
  }

  /** Called when the peer has acknowledged a message. */
  resolve(sendId: number, via: LinkVia): void {
    this.#counts.delivered++
    this.#take(sendId)?.resolve(via)
  }

  reject(sendId: number, failure: DeliveryFailure): void {
    const delivery = this.#take(sendId)

    // A peer that closes its page usually leaves some internal messages unacknowledged, such as
    // presence. It no longer needs them, so only the application's messages count as failed then.
    const wasNeeded = delivery?.lane === 'messages' || !this.#hasPeerLeft()
    if (wasNeeded && !this.#closing) {
      this.#counts.failed++
    }

    delivery?.reject(this.#toError(failure))
  }

  /** Stops tracking a message. Returns undefined if its sender has aborted the call. */
  #take(sendId: number): Delivery | undefined {
    const delivery = this.#pending.get(sendId)
    this.#pending.delete(sendId)
    delivery?.stopListening()

    return delivery
  }

  /** Marks the client as closing, so that later delivery failures are reported as `closed`. */
  close(cause?: WaypostError): void {
    this.#closing = { cause }
  }

  #toError(outcome: DeliveryFailure): WaypostError {
    if (outcome === 'timeout') {
      return new WaypostError(
        'timeout',
        'the peer did not acknowledge the message in time; it may still arrive',
      )
    }

    if (outcome === 'withdrawn') {
      return revokedError()
    }

    if (outcome !== 'abandoned') {
      return rejectionError(outcome)
    }

    if (this.#closing) {
      return new WaypostError('closed', 'the link is closed', this.#closing)
    }

    return new WaypostError(
      'peer-unreachable',
      'the peer left before it acknowledged the message; it may have arrived',
    )
  }
}

/** The error code and message for each reason why a receiver rejects a message. */
const REJECTIONS: Record<Rejection, { code: ErrorCode; message: string; hint?: string }> = {
  'not-in-room': {
    code: 'peer-unreachable',
    message: 'the peer is not in the room with us',
    hint: 'It may just have left.',
  },
  'not-allowed': {
    code: 'not-allowed',
    message: 'the peer rejected the message, because we lack the right to send it',
  },
  invalid: {
    code: 'declined',
    message: "the peer rejected the message, because it does not match the channel's schema",
    hint: 'The peer may use a different version of your app.',
  },
  overloaded: {
    code: 'declined',
    message:
      'the peer rejected the message, because too many messages are waiting for a listener there',
  },
  unwanted: { code: 'declined', message: 'the peer rejected the message' },
}

export function sendAbortedError(signal: AbortSignal | undefined): WaypostError {
  const problem = 'send was aborted; the message may still arrive'
  return new WaypostError('aborted', problem, { cause: signal?.reason })
}

export function revokedError(): WaypostError {
  const problem = 'the peer or this client has lost access to the room'
  return new WaypostError('peer-unreachable', problem, { cause: 'revoked' })
}

export function rejectionError(cause: Rejection): WaypostError {
  const { code, message, ...options } = REJECTIONS[cause]
  return new WaypostError(code, message, { ...options, cause })
}
