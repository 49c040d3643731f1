// One HTTP tunnel, which stands in for the WebSockets of several sockets on a network that blocks
// them. The machine in protocol/core/edge/tunnel/ decides what to send and when to give up. This
// class makes its requests, and reads the long streaming response that carries the edge's events.

import { BROKEN, GOODBYE, isOpenedEvent } from '../../../protocol/core/edge/tunnel/events.ts'
import {
  type PostEffect,
  type TunnelEffect,
  type TunnelInput,
  TunnelMachine,
} from '../../../protocol/core/edge/tunnel/machine.ts'
import { nowMs } from '../base/clock.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { watchPageHide } from '../base/page-events.ts'
import { type RequestTarget, readEdgeError } from './plain-request.ts'
import type { TunnelSocket } from './tunnel-socket.ts'

/**
 * When a page navigates away, Chromium aborts its requests shortly before `pagehide`. So a tunnel
 * that has ended still listens for that event this long, to say goodbye.
 */
const PAGE_HIDE_WAIT_MS = 2_000

/** A goodbye has no events, so its body is one empty line. */
const GOODBYE_BODY = '\n'

export interface TunnelListener {
  /** Called whenever data arrives, which a heartbeat ensures every few seconds. */
  onData(): void
  onEnd(): void
}

export class Tunnel {
  readonly #edge: RequestTarget
  readonly #listener: TunnelListener
  readonly #machine = new TunnelMachine(nowMs())
  readonly #runner = new MachineRunner<TunnelInput, TunnelEffect>(this.#machine, (effect) =>
    this.#perform(effect),
  )
  /** Every socket that the tunnel has carried. A socket's index is its id. */
  readonly #sockets: TunnelSocket[] = []
  readonly #ended = new AbortController()
  readonly #firstSocket = Promise.withResolvers<void>()
  /** Resolves when the edge has opened the first socket, or the tunnel has ended. */
  readonly firstSocketSettled = this.#firstSocket.promise
  readonly #stopWatchingPage = watchPageHide(() => this.#runner.dispatch({ kind: 'pageHidden' }))

  constructor(edge: RequestTarget, listener: TunnelListener) {
    this.#edge = edge
    this.#listener = listener
  }

  /** The number of sockets that are open or opening. */
  get size(): number {
    return this.#machine.wantedCount
  }

  get acceptsSockets(): boolean {
    return this.#machine.acceptsSockets(nowMs())
  }

  /**
   * Opens a socket. Await `firstSocketSettled` before adding a second one, because later requests
   * need the key that the edge sends when it opens the first.
   */
  add(socket: TunnelSocket, url: URL, subprotocols: readonly string[]): void {
    // The machine, too, numbers the sockets from 0 in the order in which they are added.
    const socketId = this.#sockets.push(socket) - 1
    socket.attach({
      send: (line) => this.#runner.dispatch({ kind: 'send', socket: socketId, line }),
      close: (code) => this.#runner.dispatch({ kind: 'close', socket: socketId, code }),
    })

    const path = url.pathname.slice(this.#edge.url.pathname.length) + url.search
    this.#runner.dispatch({ kind: 'add', body: JSON.stringify({ path, subprotocols }) })
  }

  /** Closes all sockets, each after it has sent what it has queued. */
  close(code: number): void {
    for (const socket of this.#sockets) {
      socket.close(code)
    }
  }

  #perform(effect: TunnelEffect): void {
    // A failed request looks like a broken WebSocket, which does not report a cause either.
    const onBroken = () => this.#runner.dispatch({ kind: 'broken' })

    switch (effect.kind) {
      case 'openStream':
        // The stream of a healthy tunnel never ends, so an orderly end counts as broken too.
        this.#readStream(effect.body).then(onBroken, onBroken)
        return

      case 'post':
        this.#post(effect).catch(onBroken)
        return

      case 'deliver':
        if (isOpenedEvent(effect.event)) {
          this.#firstSocket.resolve()
        }

        return this.#sockets[effect.socket]?.receive(effect.event)

      case 'sayGoodbye':
        return this.#sayGoodbye(effect.key)

      case 'end':
        return this.#end()
    }
  }

  /** Resolves when the stream has ended, or if the edge refuses it. */
  async #readStream(body: string): Promise<void> {
    const { signal } = this.#ended
    const response = await fetch(this.#edge.urlOf('v1/tunnels'), { method: 'POST', body, signal })
    if (!response.ok || response.body === null || signal.aborted) {
      return
    }

    this.#runner.dispatch({ kind: 'streamStarted' })

    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
    for (let read = await reader.read(); !read.done; read = await reader.read()) {
      this.#listener.onData()
      this.#runner.dispatch({ kind: 'streamData', text: read.value })
    }
  }

  async #post({ route, socket: socketId, key, body }: PostEffect): Promise<void> {
    // Node warns if many requests listen to the same signal, so each one derives its own.
    const signal = AbortSignal.any([this.#ended.signal])
    const response = await this.#request(route, key, socketId, { body, signal })

    const retryAfterMs = response.ok ? 0 : (await readEdgeError(response)).retryAfterMs
    this.#runner.dispatch({
      kind: 'answered',
      socket: socketId,
      status: response.status,
      retryAfterMs,
    })
  }

  /** The page cannot wait for this request, so it uses `keepalive` to outlive the page. */
  #sayGoodbye(key: string): void {
    // If the request fails, the rooms see a lost connection and wait for the grace period.
    this.#request('events', key, GOODBYE, { body: GOODBYE_BODY, keepalive: true }).catch(() => {})
  }

  /**
   * `key` authorizes requests to this tunnel. `target` is one socket's id, or `GOODBYE` for all.
   */
  #request(
    route: string,
    key: string,
    target: number | typeof GOODBYE,
    init: RequestInit,
  ): Promise<Response> {
    const headers = { Authorization: `Bearer ${key}.${target}` }
    return fetch(this.#edge.urlOf(`v1/tunnels/${route}`), { method: 'POST', headers, ...init })
  }

  #end(): void {
    this.#ended.abort()

    if (typeof document === 'undefined') {
      this.#stopWatchingPage()
    } else {
      setTimeout(this.#stopWatchingPage, PAGE_HIDE_WAIT_MS)
    }

    for (const socket of this.#sockets) {
      socket.receive(BROKEN)
    }

    this.#listener.onEnd()
    this.#firstSocket.resolve()
  }
}
