// Carries a client's sockets over HTTP for as long as its network blocks WebSockets. `diagnose`
// creates a `TunnelTransport` when it detects that, and `EdgeSocket` then opens its sockets through
// it. Meanwhile, we keep opening test WebSockets, and switch back once one gets through.
//
// The transport has one or more tunnels, and each of those carries several sockets.

import {
  BROKEN,
  encodeEvent,
  GOODBYE,
  isOpenedEvent,
  type TunnelEvent,
} from '../../../protocol/core/edge/tunnel/events.ts'
import {
  findTunnelToClose,
  type ProbeEffect,
  type ProbeInput,
  ProbeMachine,
} from '../../../protocol/core/edge/tunnel/fallback.ts'
import {
  type PostEffect,
  type TunnelEffect,
  type TunnelInput,
  TunnelMachine,
} from '../../../protocol/core/edge/tunnel/machine.ts'
import { CLOSE_NORMAL, CLOSE_RECONNECTING } from '../../../protocol/core/wire/frame-registry.ts'
import { nowMs } from '../base/clock.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { watchPageHide } from '../base/platform.ts'
import { type RequestTarget, readEdgeError } from './edge-client.ts'

interface WebSocketWatch {
  /** Resolves to true if a WebSocket gets through. It never rejects. */
  probe(): Promise<boolean>
  /** Called once, just before the tunnelled sockets are closed so that their owners reconnect. */
  onRestored(): void
}

export class TunnelTransport {
  readonly #edge: RequestTarget
  readonly #webSocketWatch: WebSocketWatch
  /** A tunnel accepts only so many sockets, and only for some minutes, so there may be several. */
  readonly #tunnels = new Set<Tunnel>()
  /** The only tunnel to which new sockets are added. */
  #newest: Tunnel | undefined
  /** Decides when to probe. It has no timer, and is driven by the tunnels' regular heartbeats. */
  readonly #machine = new ProbeMachine()
  readonly #runner = new MachineRunner<ProbeInput, ProbeEffect>(this.#machine, (effect) =>
    this.#perform(effect),
  )

  constructor(edge: RequestTarget, webSocketWatch: WebSocketWatch) {
    this.#edge = edge
    this.#webSocketWatch = webSocketWatch
  }

  open(url: URL, subprotocols: readonly string[]): TunnelSocket {
    const socket = new TunnelSocket()
    void this.#connect(socket, url, subprotocols)
    return socket
  }

  async #connect(socket: TunnelSocket, url: URL, subprotocols: readonly string[]): Promise<void> {
    // A tunnel takes further sockets only once its first one has settled. If that one fails,
    // another waiting socket starts a new tunnel before our turn comes, and we must wait for that
    // one too.
    let awaited: Tunnel | undefined
    while (this.#newest !== undefined && this.#newest !== awaited) {
      awaited = this.#newest
      await awaited.firstSocketSettled // It never rejects.
    }

    // While we waited, WebSockets may have begun to work, or the owner may have closed the socket.
    if (this.#machine.isRestored || !socket.isWanted) {
      return socket.close(CLOSE_RECONNECTING)
    }

    const tunnel = this.#newest?.acceptsSockets ? this.#newest : this.#startTunnel()
    tunnel.add(socket, url, subprotocols)
  }

  #startTunnel(): Tunnel {
    // Each tunnel occupies one of the six connections that a browser has to a host, so we may have
    // to close one. The owners of its sockets then reconnect through the new tunnel.
    findTunnelToClose([...this.#tunnels])?.close(CLOSE_RECONNECTING)

    const tunnel: Tunnel = new Tunnel(this.#edge, {
      onData: () => this.#runner.dispatch({ kind: 'tunnelData' }),
      onEnd: () => this.#tunnels.delete(tunnel),
    })

    this.#tunnels.add(tunnel)
    this.#newest = tunnel
    this.#runner.dispatch({ kind: 'tunnelStarted' })

    return tunnel
  }

  #perform(effect: ProbeEffect): void {
    switch (effect.kind) {
      case 'probe':
        void this.#probe()
        return
      case 'restore':
        return this.#switchBackToWebSockets()
    }
  }

  async #probe(): Promise<void> {
    const gotThrough = await this.#webSocketWatch.probe()
    this.#runner.dispatch({ kind: 'probed', gotThrough })
  }

  #switchBackToWebSockets(): void {
    this.#webSocketWatch.onRestored()
    for (const tunnel of this.#tunnels) {
      tunnel.close(CLOSE_RECONNECTING)
    }
  }
}

// ---- one tunnel ---------------------------------------------------------------------------------
//
// The machine in protocol/core/edge/tunnel/ decides what to send and when to give up. This class
// makes its requests, and reads the long streaming response that carries the edge's events.

/**
 * When a page navigates away, Chromium aborts its requests shortly before `pagehide`. So a tunnel
 * that has ended still listens for that event this long, to say goodbye.
 */
const PAGE_HIDE_WAIT_MS = 2_000

/** A goodbye has no events, so its body is one empty line. */
const GOODBYE_BODY = '\n'

interface TunnelListener {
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

// ---- one socket ---------------------------------------------------------------------------------

/** What a socket needs from the tunnel that carries it. */
interface TunnelPort {
  /** `line` is an encoded event. */
  send(line: string): void
  close(code: number): void
}

/** Implements the subset of the WebSocket interface that the client uses. */
export class TunnelSocket {
  readyState: WebSocket['readyState'] = WebSocket.CONNECTING
  binaryType: BinaryType = 'arraybuffer'
  onmessage: ((event: MessageEvent) => void) | null = null
  onclose: ((event: CloseEvent) => void) | null = null
  /** Undefined while the socket waits for a tunnel. */
  #port: TunnelPort | undefined

  /** True until the socket starts to close. */
  get isWanted(): boolean {
    return this.readyState < WebSocket.CLOSING
  }

  /** Called by the tunnel that takes this socket on. */
  attach(port: TunnelPort): void {
    this.#port = port
  }

  send(message: string | Uint8Array): void {
    this.#port?.send(encodeEvent({ message }))
  }

  /** Sends what is queued, and emits `close` when the edge has closed its end. */
  close(code = CLOSE_NORMAL): void {
    if (this.#port === undefined) {
      // The socket has no tunnel yet, so there is nobody to tell. It closes at once, as if broken.
      this.receive(BROKEN)
    } else if (this.isWanted) {
      this.readyState = WebSocket.CLOSING
      this.#port.close(code)
    }
  }

  /**
   * Handles an event from the tunnel's stream: the socket has opened, has a message, or has closed.
   */
  receive(event: TunnelEvent): void {
    if (this.readyState === WebSocket.CLOSED) {
      return
    }

    if ('key' in event) {
      // The edge sends the tunnel's credential (`key`) when it has opened its end. If `close()` was
      // called in the meantime, the socket stays closing.
      this.readyState = this.isWanted ? WebSocket.OPEN : WebSocket.CLOSING
    } else if ('message' in event) {
      const { message } = event
      const data = typeof message === 'string' ? message : message.buffer
      this.onmessage?.({ data } as MessageEvent)
    } else {
      this.readyState = WebSocket.CLOSED
      // Like a real WebSocket, emit `close` after the call that caused it has returned.
      queueMicrotask(() => this.onclose?.(event as CloseEvent))
    }
  }
}
