// The receiving side of one channel. It validates each message against the channel's schema, and
// passes it to the listeners in order of arrival.
//
// Each message has a `handling`, through which we answer its sender. `accept()` acknowledges the
// message. `finish()` does so too, and also lets the sender send more, so slow listeners slow the
// sender down. A channel without a listener must not block the link in that way. It therefore
// *buffers* its valid messages: it finishes them at once, and counts them against a memory budget.
//
// Some transports, such as mail, store a message themselves until we finish it
// (`handling.isStored`). Such a message is never buffered, and simply waits for a listener.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import {
  type ContentMessage,
  type Request,
  readSentAtMs,
} from '../../../protocol/core/channels/messages.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { ChannelEvents, Contact, Schema } from '../api.ts'
import { loadCode } from '../base/lazy-code.ts'
import { FAILED, isThenable, type Listeners, logToConsole, report } from '../base/listeners.ts'
import type { Handling } from '../link/handling.ts'
import type { BufferBudget } from './buffer-budget.ts'
import { loadCompression } from './lazy-modules.ts'
import type { ChannelMessage } from './messages.ts'
import { reportDeclined } from './requests.ts'
import { runSchema, type SchemaResult } from './run-schema.ts'

/** Added to the size of each buffered message, to account for the memory of its bookkeeping. */
const BUFFERED_OVERHEAD_BYTES = 512

/** A plain message or a request. */
export type ReceivedContent<From> = ChannelMessage<From, ContentMessage>

/** What an inbox needs from the `Channels` that it belongs to. */
export interface InboxPort<From> {
  readonly budget: BufferBudget
  /** The messages whose listeners are still running. */
  readonly unfinished: Set<Handling>
  isClosed(): boolean
  /** `results` has what each listener returned, or `FAILED` if it threw. */
  reply(message: ChannelMessage<From, Request>, results: readonly unknown[]): void
  reject(message: ReceivedContent<From>, reason: Rejection): void
}

interface Channel<From> {
  readonly name: string
  readonly schema: Schema<unknown> | undefined
  readonly listeners: Listeners<ChannelEvents<unknown, unknown, From>>
}

/** One run of a schema on a message. */
interface Validation {
  readonly schema: Schema<unknown> | undefined
  /** 'running' includes decompression. A 'rejected' message has already left the inbox. */
  state: 'running' | 'valid' | 'rejected'
  /** The schema's output, once the state is 'valid'. */
  value?: unknown
}

interface WaitingMessage<From> {
  readonly message: ReceivedContent<From>
  /** The latest validation, once one has begun. */
  validation?: Validation
  /** Set once the message is buffered, to the bytes that it has reserved in the budget. */
  bufferedBytes?: number
}

export class ChannelInbox<From extends Contact> {
  readonly #channel: Channel<From>
  readonly #port: InboxPort<From>
  /** All messages that are neither delivered nor rejected, in order of arrival. */
  readonly #waiting = new Set<WaitingMessage<From>>()
  /** Those of them that must be buffered if there is no listener: valid, and not buffered yet. */
  readonly #bufferable = new Set<WaitingMessage<From>>()
  /** Finishing a message can make the next one arrive, which must not start a second loop. */
  #isDelivering = false
  #hasLoggedInvalid = false

  constructor(channel: Channel<From>, port: InboxPort<From>) {
    this.#channel = channel
    this.#port = port
  }

  receive(message: ReceivedContent<From>): void {
    const waiting = { message }
    this.#waiting.add(waiting)

    // The transport may take back a stored message while it waits for a listener.
    if (!this.#hasListener()) {
      const withdraw = () => this.#reject(waiting, 'overloaded')
      message.handling.onNoListener?.(withdraw)
    }

    // The transport's limits measure the compressed size of a stored message, so we decompress it
    // only once there is a listener.
    const staysCompressed = message.handling.isStored && message.isCompressed
    if (!staysCompressed) {
      this.#validateOrReject(waiting)
    }

    this.deliverWaiting()
  }

  /** Delivers the waiting messages in order, or buffers them if there is no listener. */
  deliverWaiting(): void {
    if (this.#isDelivering) {
      return
    }

    this.#isDelivering = true

    for (const waiting of this.#waiting) {
      if (!this.#hasListener() || this.#port.isClosed()) {
        break
      }

      // The application may open the channel with its schema only after the message has arrived.
      let { validation } = waiting
      if (validation === undefined || validation.schema !== this.#channel.schema) {
        validation = this.#validateOrReject(waiting)
      }

      // Later messages must not overtake one whose validation is still running.
      if (validation.state === 'running') {
        break
      }

      if (validation.state === 'valid') {
        this.#remove(waiting)
        this.#deliver(waiting.message, validation.value)
      }
    }

    if (!this.#hasListener()) {
      for (const waiting of this.#bufferable) {
        this.#buffer(waiting)
      }
    }

    this.#isDelivering = false
  }

  #hasListener(): boolean {
    return this.#channel.listeners.has('message')
  }

  // ---- validating -------------------------------------------------------------------------------

  /**
   * Starts to validate the message against the current schema. An invalid message is rejected and
   * removed from `#waiting`, either during this call or when an asynchronous result arrives.
   */
  #validateOrReject(waiting: WaitingMessage<From>): Validation {
    const { schema } = this.#channel
    const validation: Validation = { schema, state: 'running' }
    waiting.validation = validation

    const onLateResult = (result: SchemaResult | undefined) => {
      // A validation against a newer schema may have replaced this one.
      if (result !== undefined && waiting.validation === validation) {
        this.#finishValidation(waiting, validation, result)
        this.deliverWaiting()
      }
    }

    const { message } = waiting
    const result = message.isCompressed
      ? this.#decompressAndCheck(message, schema)
      : runSchema(schema, message.value)

    if (result instanceof Promise) {
      void result.then(onLateResult)
    } else {
      this.#finishValidation(waiting, validation, result)
    }

    return validation
  }

  /**
   * Downloads the code for decompression if necessary, and retries that until the client closes. In
   * that case it resolves to undefined, and the message stays unanswered.
   */
  #decompressAndCheck(
    message: ReceivedContent<From>,
    schema: Schema<unknown> | undefined,
  ): Promise<SchemaResult | undefined> {
    return loadCode(loadCompression, { retryWhile: () => !this.#port.isClosed() }).then(
      (code) => code.decompressAndCheck(message, (value) => runSchema(schema, value)),
      () => undefined,
    )
  }

  #finishValidation(
    waiting: WaitingMessage<From>,
    validation: Validation,
    result: SchemaResult,
  ): void {
    const isBuffered = waiting.bufferedBytes !== undefined

    if (result.issues !== undefined) {
      validation.state = 'rejected'

      // We may have buffered the message before the application gave the channel its schema.
      if (isBuffered) {
        this.#reportInvalid(waiting.message, result.issues)
      }

      return this.#reject(waiting, 'invalid')
    }

    validation.state = 'valid'
    validation.value = result.value

    if (!isBuffered && !waiting.message.handling.isStored) {
      this.#bufferable.add(waiting)
    }
  }

  /**
   * A buffered message has been acknowledged, so rejecting it no longer reaches its sender. A
   * request can still fail through its reply. For other messages we alert our own developer, but
   * only once, so that a peer cannot flood the console.
   */
  #reportInvalid(message: ReceivedContent<From>, issues: unknown): void {
    if (message.kind === 'request') {
      this.#port.reply(message, [FAILED])
    } else if (!this.#hasLoggedInvalid) {
      this.#hasLoggedInvalid = true

      const problem = `a message does not match the schema of the channel '${this.#channel.name}'`
      logToConsole(
        new WaypostError('declined', problem, { cause: issues, hint: '`cause` has the issues.' }),
      )
    }
  }

  // ---- buffering and delivering -----------------------------------------------------------------

  #buffer(waiting: WaitingMessage<From>): void {
    const { from, size, handling } = waiting.message
    this.#bufferable.delete(waiting)

    const bytes = size + BUFFERED_OVERHEAD_BYTES
    if (!this.#port.budget.tryReserve(from.id, bytes)) {
      return this.#reject(waiting, 'overloaded')
    }

    waiting.bufferedBytes = bytes
    handling.finish()
  }

  #reject(waiting: WaitingMessage<From>, reason: Rejection): void {
    this.#remove(waiting)
    this.#port.reject(waiting.message, reason)
  }

  #remove(waiting: WaitingMessage<From>): void {
    this.#waiting.delete(waiting)
    this.#bufferable.delete(waiting)
    this.#port.budget.release(waiting.message.from.id, waiting.bufferedBytes ?? 0)
  }

  /** Calls the listeners, and finishes the message once their promises have settled. */
  #deliver(message: ReceivedContent<From>, value: unknown): void {
    const { from, to, via, id, handling } = message
    let { signal } = message

    // The request ended while it was waiting, for example because its sender cancelled it.
    if (signal?.aborted) {
      return handling.finish()
    }

    handling.accept()

    const isRequest = message.kind === 'request'
    const onError = isRequest ? reportDeclined : report
    const results = this.#channel.listeners.emitWith(onError, 'message', value, {
      from,
      via,
      to,
      raw: message.value,
      id: toBase64url(id),
      sentAt: new Date(readSentAtMs(id)),
      // Few listeners of plain messages read the signal, so theirs is created on demand.
      get signal() {
        signal ??= new AbortController().signal
        return signal
      },
    })

    const isFinished = !isRequest && !results.some(isThenable)
    if (isFinished) {
      return handling.finish()
    }

    this.#port.unfinished.add(handling)
    void Promise.all(results).then((settledResults) => {
      this.#port.unfinished.delete(handling)
      handling.finish()

      if (isRequest) {
        this.#port.reply(message, settledResults)
      }
    })
  }
}
