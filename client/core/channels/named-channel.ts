// One channel as the application sees it: its calls, its listeners and its schema. It validates
// each incoming message against that schema, and passes it to the listeners in order of arrival.
//
// A message is finished (../link/handling.ts) only when its listeners are done, so slow listeners
// slow the sender down. A channel without a listener must not block the link in that way. It
// therefore *buffers* its valid messages: it finishes them at once, and counts them against a
// memory budget.
//
// Some transports, such as mail, store a message themselves until we finish it
// (`handling.isStored`). Such a message is never buffered, and simply waits for a listener.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import { type ContentMessage, readSentAtMs } from '../../../protocol/core/channels/messages.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type {
  ByteStream,
  ChannelEvents,
  Contact,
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
import { loadCode } from '../base/lazy-code.ts'
import { FAILED, isThenable, Listeners, logToConsole, report } from '../base/listeners.ts'
import type { Handling } from '../link/handling.ts'
import { loadCompression, loadStreams } from './lazy-modules.ts'
import { type ChannelMessage, runSchema, type SchemaResult } from './messages.ts'
import type { ChannelOwner } from './owner.ts'
import { type Requests, reportDeclined } from './requests.ts'

/** Added to the size of each buffered message, to account for the memory of its bookkeeping. */
const BUFFERED_OVERHEAD_BYTES = 512

type Recipient = { readonly to?: To }
type Recipients = { readonly to?: To | readonly To[] }
type RequestOptions = SendOptions & Recipient

/** The calls of `Channel` and `RoomChannel`, with one signature that covers all overloads. */
interface ChannelCalls {
  send(message: unknown, options?: SendOptions & Recipients): Promise<Receipt | Receipt[]>
  request(message: unknown, options?: RequestOptions): Promise<unknown>
  open(options?: StreamOptions & Recipient): Promise<ByteStream>
  sendFile(file: Blob, options?: RoomFileOptions & Recipients): Promise<FileResult[] | undefined>
}

interface ChannelApi<From> extends ChannelCalls {
  readonly on: On<ChannelEvents<unknown, unknown, From>>
}

/**
 * Several calls of `room()` can share a room, and so its channels. Whatever one of those callers
 * has added to a channel ends when its scope closes.
 */
export type CallerScope = Pick<OpenHandle, 'signal' | 'guard' | 'addCleanup'>

/** A plain message or a request. */
export type ReceivedContent<From> = ChannelMessage<From, ContentMessage>

/** What one channel needs from the `Channels` that it belongs to. */
interface ChannelSet<From> {
  readonly owner: ChannelOwner
  readonly requests: Requests
  readonly budget: BufferBudget
  readonly unfinished: Set<Handling>
  send(
    channel: string,
    value: unknown,
    options?: SendOptions & Recipients,
  ): Promise<Receipt | Receipt[]>
  request(channel: string, value: unknown, options?: RequestOptions): Promise<unknown>
  reject(message: ReceivedContent<From>, reason: Rejection): void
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

/** `From` is the type by which the application sees the sender of a message. */
export class NamedChannel<From extends Contact> {
  readonly name: string
  readonly api: ChannelApi<From>
  readonly listeners = new Listeners<ChannelEvents<unknown, unknown, From>>('channel', [
    'message',
    'stream',
    'file',
    'receipt',
  ])
  readonly #channels: ChannelSet<From>
  #schema: Schema<unknown> | undefined
  /** The open scopes that have asked for the schema. */
  readonly #schemaUsers = new Set<CallerScope>()
  readonly #scopedApis = new WeakMap<CallerScope, ChannelApi<From>>()
  #onListenerAdded: (() => void) | undefined
  /** All messages that are neither delivered nor rejected, in order of arrival. */
  readonly #waiting = new Set<WaitingMessage<From>>()
  /** Those of them that must be buffered if there is no listener: valid, and not buffered yet. */
  readonly #bufferable = new Set<WaitingMessage<From>>()
  /** Finishing a message can make the next one arrive, which must not start a second loop. */
  #isDelivering = false
  #hasLoggedInvalid = false

  constructor(name: string, channels: ChannelSet<From>) {
    const { owner } = channels
    this.name = name
    this.#channels = channels

    this.api = allowEmptyRequests<ChannelApi<From>>({
      send: (message, options) => channels.send(name, message, options),
      request: (message, options) => channels.request(name, message, options),
      open: (options) =>
        owner.shared.whenReady('open', options, async (laterOptions) => {
          const { openStream } = await loadStreams()
          return openStream(owner, name, laterOptions)
        }),
      sendFile: (file, options) =>
        owner.shared.whenReady('sendFile', options, async (laterOptions) => {
          const { sendFile } = await loadStreams()
          return sendFile(owner, name, file, laterOptions)
        }),
      on: (event, listener, options) => {
        const remove = this.listeners.add(event, listener, options)
        this.#onListen(event)
        return remove
      },
    })
  }

  #onListen(event: string): void {
    this.#channels.owner.onListen?.(event)

    // The code for streams is loaded on demand. We fetch it now, because the site may be
    // unreachable by the time a transfer begins. If this download fails, the transfer repeats it.
    if (event === 'stream' || event === 'file') {
      loadStreams().catch(() => {})
    }

    // The caller of `on()` may not be ready for a message until that call has returned.
    queueMicrotask(() => {
      this.#onListenerAdded?.()
      this.#deliverWaiting()
    })
  }

  /** Calls `callback` shortly after each new listener. It replaces any earlier callback. */
  watchListeners(callback: () => void): void {
    this.#onListenerAdded = callback
  }

  /**
   * All scopes share one schema, so this throws if another open scope has asked for a different
   * one. A scope may replace its own, as React components do in each render.
   */
  setSchema(schema: Schema<unknown>, scope: CallerScope | undefined): void {
    const isUsedByOthers = [...this.#schemaUsers].some((other) => other !== scope)
    if (schema !== this.#schema && isUsedByOthers) {
      throw new TypeError(
        `the channel '${this.name}' is already open with another \`schema\`; pass the same one each time`,
      )
    }

    this.#schema = schema

    if (scope && !this.#schemaUsers.has(scope)) {
      scope.addCleanup(() => this.#schemaUsers.delete(scope))
      this.#schemaUsers.add(scope)
    }
  }

  /** Returns a variant of `api` whose listeners and pending calls end with the scope. */
  scopedApi(scope: CallerScope): ChannelApi<From> {
    const existing = this.#scopedApis.get(scope)
    if (existing !== undefined) {
      return existing
    }

    const { api } = this

    // `guard` adds a signal to the options, which aborts the call soon after the scope has closed.
    const scoped = allowEmptyRequests<typeof api>({
      send: (message, options) =>
        scope.guard('send', options, (withSignal) => api.send(message, withSignal)),
      request: (message, options) =>
        scope.guard('request', options, (withSignal) => api.request(message, withSignal)),
      open: (options) => scope.guard('open', options, api.open),
      sendFile: (file, options) =>
        scope.guard('sendFile', options, (withSignal) => api.sendFile(file, withSignal)),
      // Like `api.on`, `addCleanup` returns a function that removes the listener at once.
      on: (event, listener, options) => scope.addCleanup(api.on(event, listener, options)),
    })
    this.#scopedApis.set(scope, scoped)

    return scoped
  }

  // ---- receiving --------------------------------------------------------------------------------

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

    this.#deliverWaiting()
  }

  /** Delivers the waiting messages in order, or buffers them if there is no listener. */
  #deliverWaiting(): void {
    if (this.#isDelivering) {
      return
    }

    this.#isDelivering = true

    for (const waiting of this.#waiting) {
      if (!this.#hasListener() || this.#channels.owner.isClosed) {
        break
      }

      // The application may open the channel with its schema only after the message has arrived.
      let { validation } = waiting
      if (validation === undefined || validation.schema !== this.#schema) {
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
    return this.listeners.has('message')
  }

  // ---- validating -------------------------------------------------------------------------------

  /**
   * Starts to validate the message against the current schema. An invalid message is rejected and
   * removed from `#waiting`, either during this call or when an asynchronous result arrives.
   */
  #validateOrReject(waiting: WaitingMessage<From>): Validation {
    const schema = this.#schema
    const validation: Validation = { schema, state: 'running' }
    waiting.validation = validation

    const onLateResult = (result: SchemaResult | undefined) => {
      // A validation against a newer schema may have replaced this one.
      if (result !== undefined && waiting.validation === validation) {
        this.#finishValidation(waiting, validation, result)
        this.#deliverWaiting()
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
    const { owner } = this.#channels
    const options = { retryWhile: () => !owner.isClosed, shownOn: owner.shared }

    return loadCode(loadCompression, options).then(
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
    this.#channels.owner.client.messageLog?.received(waiting.message, {
      hasListener: this.#hasListener(),
      issues: result.issues,
    })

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
      this.#channels.requests.sendReply(message, [FAILED])
    } else if (!this.#hasLoggedInvalid) {
      this.#hasLoggedInvalid = true

      const problem = `a message does not match the schema of the channel '${this.name}'`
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
    if (!this.#channels.budget.tryReserve(from.id, bytes)) {
      return this.#reject(waiting, 'overloaded')
    }

    waiting.bufferedBytes = bytes
    handling.finish()
  }

  #reject(waiting: WaitingMessage<From>, reason: Rejection): void {
    this.#remove(waiting)
    this.#channels.reject(waiting.message, reason)
  }

  #remove(waiting: WaitingMessage<From>): void {
    this.#waiting.delete(waiting)
    this.#bufferable.delete(waiting)
    this.#channels.budget.release(waiting.message.from.id, waiting.bufferedBytes ?? 0)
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
    const results = this.listeners.emitWith(onError, 'message', value, {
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

    this.#channels.unfinished.add(handling)
    void Promise.all(results).then((settledResults) => {
      this.#channels.unfinished.delete(handling)
      handling.finish()

      if (isRequest) {
        this.#channels.requests.sendReply(message, settledResults)
      }
    })
  }
}

/**
 * Lets the application leave out the message of a request. A request needs `to`, so a lone argument
 * that has `to` must be the options: `request({ to })` means `request(undefined, { to })`.
 */
function allowEmptyRequests<Calls extends ChannelCalls>(calls: Calls): Calls {
  const request = (messageOrOptions?: RequestOptions, options?: RequestOptions) =>
    options === undefined && messageOrOptions?.to
      ? calls.request(undefined, messageOrOptions)
      : calls.request(messageOrOptions, options)

  return { ...calls, request }
}

const TOTAL_BYTES_MAX = 64 * MIB
/** This is smaller than the total, so that a single peer cannot use up the whole budget. */
const BYTES_PER_PEER_MAX = 20 * MIB

/** Limits how much memory peers can claim by sending to channels on which nobody listens yet. */
export class BufferBudget {
  #totalBytes = 0
  readonly #bytesByPeer = new Map<string, number>()

  /** Returns false, and reserves nothing, if the bytes would exceed a limit. */
  tryReserve(peerId: string, bytes: number): boolean {
    const fitsPeer = this.#reservedBytes(peerId) + bytes <= BYTES_PER_PEER_MAX
    const fits = fitsPeer && this.#totalBytes + bytes <= TOTAL_BYTES_MAX
    if (fits) {
      this.#add(peerId, bytes)
    }

    return fits
  }

  release(peerId: string, bytes: number): void {
    this.#add(peerId, -bytes)
  }

  #reservedBytes(peerId: string): number {
    return this.#bytesByPeer.get(peerId) ?? 0
  }

  #add(peerId: string, change: number): void {
    this.#totalBytes += change

    const peerBytes = this.#reservedBytes(peerId) + change
    if (peerBytes > 0) {
      this.#bytesByPeer.set(peerId, peerBytes)
    } else {
      this.#bytesByPeer.delete(peerId)
    }
  }
}
