// One channel as the application sees it: its calls, its listeners and its schema. Its inbox
// (channel-inbox.ts) delivers the incoming messages to those listeners.
//
// Several calls of `room()` can share a room, and so its channels. Each has a *scope*, and whatever
// that caller has added to a channel ends when its scope closes.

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
import { Listeners } from '../base/listeners.ts'
import { ChannelInbox, type InboxPort } from './channel-inbox.ts'
import { loadStreams } from './lazy-modules.ts'

type Recipient = { readonly to?: To }
type Recipients = { readonly to?: To | readonly To[] }
type RequestOptions = SendOptions & Recipient

/** The calls of `Channel` and `RoomChannel`, with one signature that covers all overloads. */
export interface ChannelCalls {
  send(message: unknown, options?: SendOptions & Recipients): Promise<Receipt | Receipt[]>
  request(message: unknown, options?: RequestOptions): Promise<unknown>
  open(options?: StreamOptions & Recipient): Promise<ByteStream>
  sendFile(file: Blob, options?: RoomFileOptions & Recipients): Promise<FileResult[] | undefined>
}

export interface ChannelApi<From> extends ChannelCalls {
  readonly on: On<ChannelEvents<unknown, unknown, From>>
}

export type CallerScope = Pick<OpenHandle, 'signal' | 'guard' | 'addCleanup'>

/** What one channel needs from the `Channels` that it belongs to. */
interface ChannelPort<From> extends InboxPort<From> {
  /** Called when the application adds a listener. */
  onListen(event: string): void
}

/** `From` is the type by which the application sees the sender of a message. */
export class NamedChannel<From extends Contact> {
  readonly name: string
  readonly api: ChannelApi<From>
  readonly inbox: ChannelInbox<From>
  readonly listeners = new Listeners<ChannelEvents<unknown, unknown, From>>('channel', [
    'message',
    'stream',
    'file',
    'receipt',
  ])
  schema: Schema<unknown> | undefined
  /** The open scopes that have asked for the schema. */
  readonly #schemaUsers = new Set<CallerScope>()
  readonly #scopedApis = new WeakMap<CallerScope, ChannelApi<From>>()
  #onListenerAdded: (() => void) | undefined

  constructor(name: string, calls: ChannelCalls, port: ChannelPort<From>) {
    this.name = name
    this.inbox = new ChannelInbox(this, port)
    this.api = {
      ...allowEmptyRequests(calls),
      on: (event, listener, options) => {
        const remove = this.listeners.add(event, listener, options)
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
          this.inbox.deliverWaiting()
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
   * All scopes share one schema, so this throws if another open scope has asked for a different
   * one. A scope may replace its own, as React components do in each render.
   */
  setSchema(schema: Schema<unknown>, scope: CallerScope | undefined): void {
    const isUsedByOthers = [...this.#schemaUsers].some((other) => other !== scope)
    if (schema !== this.schema && isUsedByOthers) {
      throw new TypeError(
        `the channel '${this.name}' is already open with another \`schema\`; pass the same one each time`,
      )
    }

    this.schema = schema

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
