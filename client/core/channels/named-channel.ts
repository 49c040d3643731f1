// The receiving side of one channel. It validates each message against the channel's schema, and
// passes it to the listeners in order of arrival. Until there is a listener, messages are buffered.
//
// A link limits how many bytes the receiver may be processing at once. A message occupies this
// *flow control window* until we call `finish()` on its `handling`, the object through which we
// acknowledge or refuse it. Slow listeners therefore slow the sender down.
//
// `receive` adds a message to `#waiting` and starts `#validate`. `#deliverMessages` then passes
// validated messages from the front of that queue to the listeners. If there is no listener,
// `#buffer` acknowledges them, and charges them to a memory limit instead of the window.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { lazy } from '../../../protocol/core/base/promises.ts'
import {
  type ContentMessage,
  type Request,
  readSentAtMs,
} from '../../../protocol/core/channels/messages.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type {
  ByteStream,
  ChannelEvents,
  FileResult,
  On,
  Receipt,
  RoomFileOptions,
  Schema,
  SendOptions,
  StreamOptions,
  To,
} from '../api.ts'
import type { OpenHandle } from '../base/handles.ts'
import { type LoadOptions, loadCode } from '../base/lazy-code.ts'
import { FAILED, isThenable, Listeners, report } from '../base/listeners.ts'
import type { Handling } from '../link/handling.ts'
import type { ChannelMessage } from './messages.ts'
import { reportDeclined } from './requests.ts'

/** Added to the size of each waiting message, to account for the memory of its bookkeeping. */
const WAITING_OVERHEAD_BYTES = 512

/** All calls wait for the same promise, so that messages stay in order while the code loads. */
export const loadCompression = lazy(() => loadCode(() => import('./compression.ts')))

export const loadStreams = (options?: LoadOptions) =>
  loadCode(() => import('./streaming.ts'), options)

/** The calls of `Channel` and `RoomChannel`, with one signature that covers all overloads. */
export interface ChannelCalls {
  send(message: unknown, options?: SendOptions & Recipients): Promise<Receipt | Receipt[]>
  request(message: unknown, options?: RequestOptions): Promise<unknown>
  open(options?: StreamOptions & { readonly to: To }): Promise<ByteStream>
  sendFile(file: Blob, options?: RoomFileOptions & Recipients): Promise<FileResult[] | undefined>
}

type Recipients = { readonly to?: To | readonly To[] }

export type RequestOptions = SendOptions & { readonly to: To }

export type ReceivedContent<From> = ChannelMessage<From, ContentMessage>

/** What one channel needs from the `Channels` that it belongs to. */
interface ChannelPort<From> {
  reply(message: ChannelMessage<From, Request>, results: readonly unknown[]): void
  /** Changes how much buffer space a peer uses. Returns false if that would exceed a limit. */
  adjustUsage(from: From, deltaBytes: number): boolean
  /** The messages whose listeners have not finished yet. */
  readonly busy: Set<Handling>
  onListen(event: string): void
  isClosed(): boolean
  reject(message: ReceivedContent<From>, reason: Rejection): void
}

interface WaitingMessage<From> {
  readonly message: ReceivedContent<From>
  /** The latest validation, once one has begun. It has no `result` while its schema is running. */
  validation?: { readonly schema: Schema<unknown> | undefined; result?: Validation }
  /**
   * How many bytes the message counts against the buffer limits. Undefined until it has to wait for
   * a listener.
   */
  bufferedBytes?: number
}

/** Stands for one call of `join()`. Several of them can share a room, and so its channels. */
export type ChannelHandle = Pick<OpenHandle, 'signal' | 'guard' | 'addCleanup'>

export class NamedChannel<From> {
  readonly api: ChannelCalls & { readonly on: On<ChannelEvents<unknown, unknown, From>> }
  readonly #name: string
  #schema: Schema<unknown> | undefined
  /** The open handles that have asked for the schema. */
  readonly #schemaUsers = new Set<ChannelHandle>()
  /** The results of `getView`. */
  readonly #views = new WeakMap<ChannelHandle, NamedChannel<From>['api']>()
  readonly #port: ChannelPort<From>
  readonly listeners = new Listeners<ChannelEvents<unknown, unknown, From>>('channel', [
    'message',
    'stream',
    'file',
    'receipt',
  ])
  #onListenerAdded: (() => void) | undefined
  /**
   * In order of arrival: messages that wait for a listener, for their schema, or for an earlier
   * message.
   */
  readonly #waiting = new Set<WaitingMessage<From>>()
  /**
   * Waiting messages that have passed validation and still occupy their link's flow control window.
   */
  readonly #inWindow = new Set<WaitingMessage<From>>()
  /**
   * True while `#deliverMessages` runs. Validation and listeners can cause nested calls of it,
   * which must do nothing.
   */
  #isDelivering = false
  #hasLoggedInvalid = false

  constructor(name: string, calls: ChannelCalls, port: ChannelPort<From>) {
    this.#name = name
    this.#port = port
    this.api = {
      ...allowEmptyRequests(calls),
      on: (event, listener) => {
        const remove = this.listeners.add(event, listener)
        port.onListen(event)

        // The code for streams is loaded on demand. We fetch it now, because the site may be
        // unreachable by the time a transfer begins. If this download fails, the transfer repeats
        // it.
        if (event === 'stream' || event === 'file') {
          loadStreams().catch(() => {})
        }

        // Deliver in a microtask, because the caller of `on()` may not be ready until the call has
        // returned.
        queueMicrotask(() => {
          this.#onListenerAdded?.()
          this.#deliverMessages()
        })

        return remove
      },
    }
  }

  /** Calls `callback` shortly after each new listener. It replaces any earlier callback. */
  watchListeners(callback: () => void): void {
    this.#onListenerAdded = callback
  }

  /**
   * Sets the schema on behalf of one handle of the room. Each message is validated only once, so
   * this throws if another open handle has asked for a different schema. A handle may replace its
   * own schema, because React components create a new one in each render.
   */
  setSchema(schema: Schema<unknown>, handle: ChannelHandle | undefined): void {
    const isUsedByOthers = [...this.#schemaUsers].some((other) => other !== handle)
    if (schema !== this.#schema && isUsedByOthers) {
      throw new TypeError(
        `the channel '${this.#name}' is already open with another \`schema\`; pass the same one each time`,
      )
    }

    this.#schema = schema

    if (handle && !this.#schemaUsers.has(handle)) {
      handle.addCleanup(() => this.#schemaUsers.delete(handle))
      this.#schemaUsers.add(handle)
    }
  }

  /** Returns a copy of `api` whose listeners and pending calls end with the handle. */
  getView(handle: ChannelHandle): NamedChannel<From>['api'] {
    const existing = this.#views.get(handle)
    if (existing !== undefined) {
      return existing
    }

    const { api } = this
    const on: typeof api.on = (event, listener) => {
      // Two handles may add the same function, which the set of listeners would store only once.
      // Each adds a copy made with `bind`, so that closing one handle leaves the other's listener.
      const copy = typeof listener === 'function' ? (listener.bind(undefined) as never) : listener
      return handle.addCleanup(api.on(event, copy))
    }

    const view = allowEmptyRequests<typeof api>({
      send: (message, options) =>
        handle.guard('send', options, (guarded) => api.send(message, guarded)),
      request: (message, options) =>
        handle.guard('request', options, (guarded) => api.request(message, guarded)),
      open: (options) => handle.guard('open', options, api.open),
      sendFile: (file, options) =>
        handle.guard('sendFile', options, (guarded) => api.sendFile(file, guarded)),
      on,
    })
    this.#views.set(handle, view)

    return view
  }

  // ---- receiving --------------------------------------------------------------------------------

  receive(message: ReceivedContent<From>): void {
    const waiting = { message }
    this.#waiting.add(waiting)

    // The message will have to wait for a listener. We give its transport a callback with which it
    // can withdraw the message in the meantime.
    if (!this.listeners.has('message')) {
      message.handling.onNoListener?.(() => this.#reject(waiting, 'overloaded'))
    }

    // A message `isStored` if its transport, such as mail, keeps it until we have finished with it.
    // Only that transport's limits apply, and they measure the compressed size. So we decompress it
    // only once there is a listener, in `#deliverMessages`.
    if (message.handling.isStored && message.isCompressed) {
      this.#deliverMessages()
    } else {
      this.#validate(waiting)
    }
  }

  /** Decompresses the message if necessary, and runs the schema. Either may be asynchronous. */
  #validate(waiting: WaitingMessage<From>): void {
    const schema = this.#schema
    const validation: WaitingMessage<From>['validation'] = { schema }
    waiting.validation = validation

    const onValidated = (result: Validation) => {
      // The channel may have got another schema meanwhile, and begun to validate the message again.
      if (waiting.validation === validation) {
        validation.result = result
        this.#applyResult(waiting, result)
        this.#deliverMessages()
      }
    }

    const { message } = waiting
    const check = (value: unknown) => validate(schema, value)
    const result = message.isCompressed
      ? loadCode(loadCompression, { retryWhile: () => !this.#port.isClosed() })
          .catch(() => undefined) // The channel has closed.
          .then((code) => code?.validateCompressed(message, check) ?? {})
      : check(message.value)

    if (result instanceof Promise) {
      void result.then(onValidated)
    } else {
      onValidated(result)
    }
  }

  #applyResult(waiting: WaitingMessage<From>, { issues }: Validation): void {
    const isBuffered = waiting.bufferedBytes !== undefined
    if (issues === undefined) {
      if (!isBuffered) {
        this.#inWindow.add(waiting)
      }

      return
    }

    if (isBuffered) {
      this.#reportInvalid(waiting.message, issues)
    }

    this.#reject(waiting, 'invalid')
  }

  /**
   * A buffered message has been acknowledged, so refusing it no longer reaches its sender. A
   * request can still fail through its reply. For other messages we alert our own developer, but
   * only once, so that a peer cannot flood the console.
   */
  #reportInvalid(message: ReceivedContent<From>, issues: unknown): void {
    if (message.kind === 'request') {
      this.#port.reply(message, [FAILED])
    } else if (!this.#hasLoggedInvalid) {
      this.#hasLoggedInvalid = true

      const problem = `a message does not match the schema of the channel '${this.#name}'`
      const onlyLogs = true
      report(new WaypostError('declined', problem, { cause: issues }), onlyLogs)
    }
  }

  /** Buffers the message until the first listener is added. */
  #buffer(waiting: WaitingMessage<From>): void {
    const { from, size, handling } = waiting.message
    this.#inWindow.delete(waiting)

    // The transport, such as mail, keeps the message and has limits of its own.
    if (handling.isStored) {
      return
    }

    const bufferedBytes = size + WAITING_OVERHEAD_BYTES
    if (!this.#port.adjustUsage(from, bufferedBytes)) {
      return this.#reject(waiting, 'overloaded')
    }

    waiting.bufferedBytes = bufferedBytes

    // Release the message from the link's window, so that a channel without a listener cannot fill
    // the window and block all other channels.
    handling.finish()
  }

  #reject(waiting: WaitingMessage<From>, reason: Rejection): void {
    this.#remove(waiting)
    this.#port.reject(waiting.message, reason)
  }

  #remove(waiting: WaitingMessage<From>): void {
    this.#waiting.delete(waiting)
    this.#inWindow.delete(waiting)

    if (waiting.bufferedBytes !== undefined) {
      this.#port.adjustUsage(waiting.message.from, -waiting.bufferedBytes)
    }
  }

  /** Delivers the waiting messages in order, or buffers them if there is no listener. */
  #deliverMessages(): void {
    if (this.#isDelivering) {
      return
    }

    this.#isDelivering = true

    for (const waiting of this.#waiting) {
      if (!this.listeners.has('message') || this.#port.isClosed()) {
        break
      }

      // The application may have opened the channel with its schema only after the message arrived.
      if (waiting.validation === undefined || waiting.validation.schema !== this.#schema) {
        this.#validate(waiting)
      }

      // An asynchronous schema is still running, and later messages must not overtake this one.
      const result = waiting.validation?.result
      if (result === undefined) {
        break
      }

      // The message has just been rejected as invalid.
      if (!this.#waiting.has(waiting)) {
        continue
      }

      this.#remove(waiting)
      this.#deliver(waiting.message, result.value)
    }

    if (!this.listeners.has('message')) {
      for (const waiting of this.#inWindow) {
        this.#buffer(waiting)
      }
    }

    this.#isDelivering = false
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
    const results = this.listeners.emitWith(isRequest ? reportDeclined : report, 'message', value, {
      from,
      via,
      to,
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

    this.#port.busy.add(handling)
    void Promise.all(results).then((settledResults) => {
      this.#port.busy.delete(handling)
      handling.finish()

      if (isRequest) {
        this.#port.reply(message, settledResults)
      }
    })
  }
}

/** Makes `request({ to })` mean `request(undefined, { to })`. */
function allowEmptyRequests<Calls extends ChannelCalls>(calls: Calls): Calls {
  const request = (message?: RequestOptions, options?: RequestOptions) =>
    options === undefined && message?.to
      ? calls.request(undefined, message)
      : calls.request(message, options)

  return { ...calls, request }
}

/** The result of a Standard Schema. The message is invalid if there are `issues`. */
interface Validation {
  readonly value?: unknown
  readonly issues?: unknown
}

/**
 * A schema that throws is a bug in the application. It is reported, and the message counts as
 * invalid.
 */
function validate(
  schema: Schema<unknown> | undefined,
  value: unknown,
): Validation | Promise<Validation> {
  if (schema === undefined) {
    return { value }
  }

  const reportAsIssue = (error: unknown) => ({ issues: report(error) })
  try {
    const result = schema['~standard'].validate(value) as Validation | PromiseLike<Validation>
    return isThenable(result)
      ? Promise.resolve(result as PromiseLike<Validation>).catch(reportAsIssue)
      : result
  } catch (error) {
    return reportAsIssue(error)
  }
}
