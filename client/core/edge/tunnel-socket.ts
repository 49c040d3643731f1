// A socket over HTTP, for networks that block WebSockets. Incoming events arrive in one long
// streaming response, and outgoing events are sent as POST requests. Only one request is in flight
// at a time, so the events arrive in order.

import { sleep } from '../../../protocol/core/base/promises.ts'
import {
  decodeEvent,
  encodeEvent,
  LineSplitter,
  TUNNEL_POST_LENGTH_MAX,
} from '../../../protocol/core/edge/tunnel/events.ts'
import { watchPageHide } from '../base/page-events.ts'
import { type EdgeAddress, readEdgeError } from './edge-info.ts'

/**
 * Minimum interval between a tunnel's requests, because all clients behind one proxy share a rate
 * limit.
 */
const TUNNEL_POST_PERIOD_MS = 50

const BROKEN = { code: 1006, reason: '' }
const EVENT_PREFIX = 'data: '
/** How long a closing socket keeps trying to send its last messages. */
const FLUSH_TIMEOUT_MS = 2_000
/** Delay after a rate-limited request, unless the edge asks for a shorter one. */
const RETRY_MS = 1_000

/** Implements the subset of the WebSocket interface that the client uses. */
export class TunnelSocket {
  readyState: WebSocket['readyState'] = WebSocket.CONNECTING
  binaryType: BinaryType = 'arraybuffer'
  onmessage: ((event: MessageEvent) => void) | null = null
  onclose: ((event: CloseEvent) => void) | null = null
  readonly #edge: EdgeAddress
  readonly #ended = new AbortController()
  #key = ''
  #unsent = ''
  #isPosting = false

  constructor(edge: EdgeAddress, url: URL, subprotocols: readonly string[]) {
    this.#edge = edge
    const path = url.pathname.slice(edge.url.pathname.length) + url.search
    // A failed request looks like a broken WebSocket, which does not report a cause either. The
    // owner reconnects, and diagnoses an edge that stays silent.
    const end = () => this.#end(BROKEN)
    this.#receive(JSON.stringify({ path, subprotocols })).then(end, end)
  }

  send(message: string | Uint8Array): void {
    this.#unsent += encodeEvent({ message })
    void this.#post()
  }

  close(code = 1000): void {
    if (this.readyState !== WebSocket.OPEN) return this.#end(BROKEN)
    this.readyState = WebSocket.CLOSING
    this.#unsent += encodeEvent({ code, reason: '' })
    void this.#post()
    const timer = setTimeout(() => this.#end(BROKEN), FLUSH_TIMEOUT_MS)
    this.#ended.signal.addEventListener('abort', () => clearTimeout(timer))
  }

  async #receive(body: string): Promise<void> {
    const { signal } = this.#ended
    const response = await fetch(this.#edge.address('v1/tunnels'), { method: 'POST', body, signal })
    if (!response.ok || response.body === null) return
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
    const lines = new LineSplitter()
    for (let read = await reader.read(); !read.done; read = await reader.read())
      for (const line of lines.push(read.value))
        if (line.startsWith(EVENT_PREFIX) && !signal.aborted)
          this.#handle(line.slice(EVENT_PREFIX.length))
  }

  #handle(line: string): void {
    const event = decodeEvent(line) ?? BROKEN
    if ('code' in event) return this.#end(event)
    if ('key' in event) {
      this.#key = event.key
      this.readyState = WebSocket.OPEN
      const stopWatching = watchPageHide(() => this.#sayGoodbye())
      // When a page navigates away, Chromium aborts its requests shortly before `pagehide`. The
      // edge has not noticed the abort by then, so we keep listening for `pagehide` a little longer
      // in order to send a close event.
      this.#ended.signal.addEventListener('abort', () =>
        typeof document === 'undefined'
          ? stopWatching()
          : setTimeout(stopWatching, FLUSH_TIMEOUT_MS),
      )
    } else {
      const { message } = event
      this.onmessage?.({
        data: typeof message === 'string' ? message : message.buffer,
      } as MessageEvent)
    }
  }

  /**
   * Sends everything that is queued. A request that got no response may still have arrived, so we
   * close the socket instead of repeating the request.
   */
  async #post(): Promise<void> {
    if (this.#isPosting) return
    this.#isPosting = true
    const { signal } = this.#ended
    while (this.#unsent !== '' && !signal.aborted) {
      const body = this.#unsent.slice(0, TUNNEL_POST_LENGTH_MAX)
      const paced = sleep(TUNNEL_POST_PERIOD_MS)
      // If the request fails, we close the socket below, and the socket's owner reconnects.
      const response = await this.#request(body, { signal }).catch(() => undefined)
      if (response?.status === 204) this.#unsent = this.#unsent.slice(body.length)
      else if (response?.status === 429)
        await sleep(Math.min((await readEdgeError(response)).retryAfterMs || RETRY_MS, RETRY_MS))
      else {
        // This response may arrive before the event that says why the socket closed, so wait for
        // that event.
        if (response?.status === 410) await sleep(RETRY_MS)
        this.#end(BROKEN)
      }
      await paced
    }
    this.#isPosting = false
  }

  #request(body: string, init: RequestInit): Promise<Response> {
    const headers = { Authorization: `Bearer ${this.#key}` }
    return fetch(this.#edge.address('v1/tunnels/events'), {
      method: 'POST',
      headers,
      body,
      ...init,
    })
  }

  /**
   * A closing page cannot wait for the request in flight, so it sends its close event in a separate
   * request that outlives the page.
   */
  #sayGoodbye(): void {
    // If this request fails, the room sees a lost connection and waits for the grace period.
    this.#request(encodeEvent({ code: 1000, reason: '' }), { keepalive: true }).catch(() => {})
  }

  #end(event: { readonly code: number; readonly reason: string }): void {
    if (this.readyState === WebSocket.CLOSED) return
    this.readyState = WebSocket.CLOSED
    this.#ended.abort()
    // Like a real WebSocket, emit `close` asynchronously, after the call that caused it has
    // returned.
    queueMicrotask(() => this.onclose?.(event as CloseEvent))
  }
}
