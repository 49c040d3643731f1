// One HTTP tunnel, which stands in for the WebSockets of several sockets on a network that blocks
// them. The machine in protocol/core/edge/tunnel/ decides what to send and when to give up. This
// class makes its requests, and reads the long streaming response that carries the edge's events.

import { BROKEN, GOODBYE } from '../../../protocol/core/edge/tunnel/events.ts'
import { TunnelMachine } from '../../../protocol/core/edge/tunnel/machine.ts'
import type { TunnelEffect, TunnelInput } from '../../../protocol/core/edge/tunnel/types.ts'
import { nowMs } from '../base/clock.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { watchPageHide } from '../base/page-events.ts'
import { type EdgeAddress, readEdgeError } from './edge-address.ts'
import type { TunnelSocket } from './tunnel-socket.ts'

/**
 * When a page navigates away, Chromium aborts its requests shortly before `pagehide`. So a tunnel
 * that has ended still listens for that event this long, to say goodbye.
 */
const PAGE_HIDE_WAIT_MS = 2_000

export interface TunnelListener {
  /** Called whenever data arrives, which a heartbeat ensures every few seconds. */
  onData(): void
  onEnd(): void
}

export class Tunnel {
  readonly #edge: EdgeAddress
  readonly #listener: TunnelListener
  readonly #machine = new TunnelMachine(nowMs())
  readonly #runner = new MachineRunner<TunnelInput, TunnelEffect>(this.#machine, (effect) =>
    this.#perform(effect),
  )
  /** Every socket that the tunnel has carried. A socket's index is its id in the machine. */
  readonly #sockets: TunnelSocket[] = []
  readonly #ended = new AbortController()
  readonly #started = Promise.withResolvers<void>()
  /** Resolves when the edge has opened the first socket, or the tunnel has ended. */
  readonly started = this.#started.promise
  readonly #stopWatchingPage = watchPageHide(() => this.#runner.dispatch({ kind: 'pageHidden' }))

  constructor(edge: EdgeAddress, listener: TunnelListener) {
    this.#edge = edge
    this.#listener = listener
  }

  /** The number of sockets that are open or opening. */
  get size(): number {
    return this.#machine.size
  }

  get acceptsSockets(): boolean {
    return this.#machine.acceptsSockets(nowMs())
  }

  /** Opens a socket. Wait for `started` before adding a second one. */
  add(socket: TunnelSocket, url: URL, subprotocols: readonly string[]): void {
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
        this.#readStream(effect.body).then(onBroken, onBroken)
        return

      case 'post':
        this.#post(effect).catch(onBroken)
        return

      case 'deliver':
        // The edge confirms that it has opened a socket by sending the key for our requests.
        if ('key' in effect.event) {
          this.#started.resolve()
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
    const response = await fetch(this.#edge.address('v1/tunnels'), { method: 'POST', body, signal })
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

  async #post({ route, socket, key, body }: Extract<TunnelEffect, { kind: 'post' }>) {
    // Node warns if many requests listen to the same signal, so each one derives its own.
    const signal = AbortSignal.any([this.#ended.signal])
    const response = await this.#request(route, `${key}.${socket}`, { body, signal })

    const retryAfterMs = response.ok ? 0 : (await readEdgeError(response)).retryAfterMs
    this.#runner.dispatch({ kind: 'answered', socket, status: response.status, retryAfterMs })
  }

  /** The page cannot wait for this request, so it uses `keepalive` to outlive the page. */
  #sayGoodbye(key: string): void {
    // If the request fails, the rooms see a lost connection and wait for the grace period.
    this.#request('events', `${key}.${GOODBYE}`, { body: '\n', keepalive: true }).catch(() => {})
  }

  #request(route: string, credential: string, init: RequestInit): Promise<Response> {
    const headers = { Authorization: `Bearer ${credential}` }
    return fetch(this.#edge.address(`v1/tunnels/${route}`), { method: 'POST', headers, ...init })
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
    this.#started.resolve()
  }
}
