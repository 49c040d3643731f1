// The interface through which the core and the features record spans for the edge's trace
// collector. ../monitoring/ implements it. A *span* is the part of one message or task that happens
// on this client.

import type { Via } from './api.ts'

export interface Tracer {
  /** Returns the function that ends the span, or undefined if the span is not sampled. */
  start(span: SpanStart): ((outcome: SpanOutcome) => void) | undefined
  /**
   * Records the whole span of a message. `route` is a promise if we send the message, and otherwise
   * the route by which it has arrived.
   */
  traceMessage(message: TracedMessage, bytes: number, route: Promise<Via> | Via): void
}

export interface SpanStart {
  readonly type: 'message' | 'request' | 'topic message' | 'task'
  /** 16 random bytes that all ends know. They become the id of the trace. */
  readonly id: Uint8Array
  readonly bytes: number
  readonly isSender: boolean
}

/** A successful span ends with the route that its data has taken, or as `done` if it names none. */
export type SpanOutcome = 'failed' | 'done' | 'direct' | 'relay'

interface TracedMessage {
  readonly kind: 'message' | 'request'
  readonly channel: string
  readonly id: Uint8Array
}
