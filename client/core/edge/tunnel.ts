// One HTTP tunnel, which stands in for WebSockets on a network that blocks them. It is a long
// streaming response that carries the incoming events of several sockets. The request for the
// stream opens the first socket, and the tunnel ends with its last one. tunnel-transport.ts assigns
// the sockets to tunnels.
//
// Everything that the client sends, including the opening of further sockets, is a separate POST
// request. An event with a `key` says that a socket has opened, and one with a `code` that it has
// closed.

import { sleep } from '../../../protocol/core/base/promises.ts'
import {
  BROKEN,
  decodeEvent,
  GOODBYE,
  LineSplitter,
  TUNNEL_ADMITS_MS,
  TUNNEL_HEARTBEAT_MS,
  TUNNEL_SOCKETS_MAX,
} from '../../../protocol/core/edge/tunnel/events.ts'
import { nowMs } from '../base/clock.ts'
import { watchPageHide } from '../base/page-events.ts'
import { type EdgeAddress, readEdgeError } from './edge-info.ts'
import type { TunnelSocket } from './tunnel-socket.ts'

const EVENT_PREFIX = 'data: '
/** How long a tunnel whose sockets are all closing keeps trying to send their last messages. */
const FLUSH_TIMEOUT_MS = 2_000
/** Delay after a rate-limited request, unless the edge asks for a shorter one. */
const RETRY_MS = 1_000
/** Timeout for a request. It allows for the longest one on a connection of 64 kbit/s. */
const POST_TIMEOUT_MS = 45_000
/**
 * A stream is dead after this many checks without data. We count checks instead of measuring time,
 * so that a blocked event loop does not look like silence.
 */
const SILENT_CHECKS_MAX = 3

export interface TunnelListener {
  /** Called whenever data arrives, which a heartbeat ensures every few seconds. */
  onData(): void
  onEnd(): void
}

export class Tunnel {
  readonly #edge: EdgeAddress
  readonly #listener: TunnelListener
  readonly #ended = new AbortController()
  readonly #started = Promise.withResolvers<void>()
  /** Resolves when the edge has opened the first socket, or the tunnel has ended. */
  readonly started = this.#started.promise
  /** Every socket that the tunnel has carried. A socket's index is its number. */
  readonly #sockets: TunnelSocket[] = []
  readonly #stopWatchingPage = watchPageHide(() => this.#sayGoodbye())
  /** The numbers of the sockets that the edge has opened, and has not reported as closed. */
  readonly #openAtEdge = new Set<number>()
  /**
   * When we stop adding sockets. The edge accepts new ones only for `TUNNEL_ADMITS_MS` after the
   * tunnel has started, and even a slow request must arrive before then.
   */
  readonly #acceptsUntilMs = nowMs() + TUNNEL_ADMITS_MS - POST_TIMEOUT_MS
  /** Authorizes our POST requests. The edge sends it when the first socket has opened. */
  #key = ''
  #silentChecks = 0
  #silenceTimer: ReturnType<typeof setInterval> | undefined
  #flushTimer: ReturnType<typeof setTimeout> | undefined

  constructor(edge: EdgeAddress, listener: TunnelListener) {
    this.#edge = edge
    this.#listener = listener
  }

  /** The number of sockets that are open or opening. */
  get size(): number {
    return this.#sockets.filter((socket) => socket.isWanted).length
  }

  get acceptsSockets(): boolean {
    const hasSpace = this.#sockets.length < TUNNEL_SOCKETS_MAX
    return this.size > 0 && hasSpace && nowMs() < this.#acceptsUntilMs
  }

  /** Opens a socket. Wait for `started` before adding a second one. */
  add(socket: TunnelSocket, url: URL, subprotocols: readonly string[]): void {
    const number = this.#sockets.push(socket) - 1
    socket.port = {
      post: (text) => this.#post('events', number, text),
      onClosing: () => this.#endIfUnused(),
    }

    const path = url.pathname.slice(this.#edge.url.pathname.length) + url.search
    const body = JSON.stringify({ path, subprotocols })

    const isFirstSocket = number === 0
    if (isFirstSocket) {
      // A failed request looks like a broken WebSocket, which does not report a cause either.
      const end = () => this.#end()
      this.#readStream(body).then(end, end)
    } else {
      void this.#post('sockets', number, body)
    }
  }

  /** Closes all sockets, each after it has sent what it has queued. */
  close(code: number): void {
    for (const socket of this.#sockets) {
      socket.close(code)
    }
  }

  async #readStream(body: string): Promise<void> {
    const { signal } = this.#ended
    const response = await fetch(this.#edge.address('v1/tunnels'), { method: 'POST', body, signal })
    if (!response.ok || response.body === null || signal.aborted) {
      return
    }

    this.#silenceTimer = setInterval(() => this.#checkSilence(), TUNNEL_HEARTBEAT_MS)
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
    const lines = new LineSplitter()

    for (let read = await reader.read(); !read.done; read = await reader.read()) {
      this.#silentChecks = 0
      this.#listener.onData()

      for (const line of lines.push(read.value)) {
        if (line.startsWith(EVENT_PREFIX)) {
          this.#dispatch(line.slice(EVENT_PREFIX.length))
        }
      }

      // Only a part of a message has arrived so far.
      if (lines.held > 0) {
        this.#reportProgress()
      }
    }
  }

  /** Passes an event to its socket. A malformed event, or an unknown socket, ends the tunnel. */
  #dispatch(line: string): void {
    const event = decodeEvent(line)
    if (event?.socket === undefined) {
      return this.#end()
    }

    const socket = this.#sockets[event.socket]
    if (socket === undefined) {
      return this.#end()
    }

    if ('key' in event) {
      this.#key = event.key
      this.#openAtEdge.add(event.socket)
      this.#started.resolve()
    }

    socket.receive(event)

    if ('code' in event) {
      this.#openAtEdge.delete(event.socket)
      this.#endIfUnused()
    }
  }

  /**
   * Tells all sockets that the connection is alive, by giving each an empty text message. While a
   * long message for one socket is arriving, the others' pongs queue behind it, and their owners
   * would otherwise time out.
   */
  #reportProgress(): void {
    for (const number of this.#openAtEdge) {
      this.#sockets[number]?.receive({ message: '' })
    }
  }

  /**
   * Ends the tunnel if the stream has stopped delivering data. Otherwise, sockets that time out
   * would reconnect through the same dead stream.
   */
  #checkSilence(): void {
    this.#silentChecks += 1
    if (this.#silentChecks >= SILENT_CHECKS_MAX) {
      this.#end()
    }
  }

  /**
   * Sends a request for one socket. If it gets no response, we cannot know whether it has arrived.
   * Repeating it could deliver its events twice, so we end the tunnel instead.
   */
  async #post(route: 'events' | 'sockets', number: number, body: string): Promise<void> {
    const ended = this.#ended.signal
    try {
      for (;;) {
        const signal = AbortSignal.any([ended, AbortSignal.timeout(POST_TIMEOUT_MS)])
        const response = await this.#request(route, number, { body, signal })
        if (response.status === 204) {
          return
        }

        if (response.status !== 429) {
          // The request has failed, so the tunnel must end. We wait a moment first, because the
          // stream may still deliver the event that says why the last socket has closed.
          await sleep(RETRY_MS, ended)
          return this.#end()
        }

        // The request was rate-limited, so it has had no effect and can be repeated.
        const { retryAfterMs } = await readEdgeError(response)
        await sleep(Math.min(retryAfterMs || RETRY_MS, RETRY_MS), ended)
      }
    } catch {
      this.#end() // The owners see broken sockets, and reconnect.
    }
  }

  #request(route: string, socket: number | typeof GOODBYE, init: RequestInit): Promise<Response> {
    const headers = { Authorization: `Bearer ${this.#key}.${socket}` }
    return fetch(this.#edge.address(`v1/tunnels/${route}`), { method: 'POST', headers, ...init })
  }

  /**
   * Tells the edge that the page is closing. The page cannot wait for its requests, so this one
   * uses `keepalive` to outlive it. It closes all sockets at once, because the edge finds the
   * stream broken as soon as it has closed the first.
   */
  #sayGoodbye(): void {
    if (this.#openAtEdge.size > 0) {
      // If this request fails, the rooms see a lost connection and wait for the grace period.
      this.#request('events', GOODBYE, { body: '\n', keepalive: true }).catch(() => {})
    }
  }

  /**
   * Ends the tunnel once no socket is wanted. If the edge has not confirmed every close yet, the
   * sockets get a moment to send their last messages.
   */
  #endIfUnused(): void {
    if (this.size > 0 || this.#ended.signal.aborted) {
      return
    }

    if (this.#openAtEdge.size === 0) {
      this.#end()
    } else {
      this.#flushTimer ??= setTimeout(() => this.#end(), FLUSH_TIMEOUT_MS)
    }
  }

  #end(): void {
    if (this.#ended.signal.aborted) {
      return
    }

    this.#ended.abort()
    clearInterval(this.#silenceTimer)
    clearTimeout(this.#flushTimer)

    // When a page navigates away, Chromium aborts its requests shortly before `pagehide`. The edge
    // has not noticed the abort by then, so we keep listening a little longer to say goodbye.
    if (typeof document === 'undefined') {
      this.#stopWatchingPage()
    } else {
      setTimeout(this.#stopWatchingPage, FLUSH_TIMEOUT_MS)
    }

    for (const socket of this.#sockets) {
      socket.receive(BROKEN)
    }

    this.#listener.onEnd()
    this.#started.resolve()
  }
}
