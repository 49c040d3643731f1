// The client's side of one HTTP tunnel, which stands in for WebSockets on a network that blocks
// them. A long streaming response carries the incoming events of several sockets (events.ts), and
// everything that the client sends is a POST request. The request for the stream opens the first
// socket, and the tunnel ends with its last one.
//
// - Each socket has at most one request in flight, so its events arrive in order.
// - Only a rate-limited request is repeated, because it has had no effect. Repeating any other
//   could deliver its events twice, so we end the tunnel instead, and the sockets reconnect.

import type { Machine } from '../../base/machine-interface.ts'
import { NEVER } from '../../base/units.ts'
import {
  decodeEvent,
  encodeEvent,
  isClosedEvent,
  isOpenedEvent,
  LineSplitter,
  TUNNEL_ADMISSION_PERIOD_MS,
  TUNNEL_HEARTBEAT_MS,
  TUNNEL_POST_LENGTH_MAX,
  TUNNEL_SOCKETS_MAX,
  type TunnelEvent,
} from './events.ts'

// In inputs and effects, `socket` is a socket's number, which counts from 0 in the order of the
// `add` inputs. `key` authorizes our requests, and the edge sends it once the first socket is open.

/** The response to a `post`. */
interface PostAnswer {
  readonly kind: 'answered'
  readonly socket: number
  readonly status: number
  /** 0 if the response names no delay. */
  readonly retryAfterMs: number
}

export type TunnelInput =
  /**
   * Opens a socket. `body` is JSON with the `path` and `subprotocols` that a WebSocket would have.
   * The edge must have opened the first socket before a second is added.
   */
  | { readonly kind: 'add'; readonly body: string }
  /** Queues an outgoing message. `line` is the result of `encodeEvent`, one line of JSON. */
  | { readonly kind: 'send'; readonly socket: number; readonly line: string }
  | { readonly kind: 'close'; readonly socket: number; readonly code: number }
  /** The headers of the stream have arrived. */
  | { readonly kind: 'streamStarted' }
  | { readonly kind: 'streamData'; readonly text: string }
  | PostAnswer
  /** The stream has ended or could not be opened, or a request has failed without a response. */
  | { readonly kind: 'broken' }
  /** The page is closing, or navigating away. */
  | { readonly kind: 'pageHidden' }
  /** The time that the machine has requested in `wakeAtMs` has come. */
  | { readonly kind: 'wake' }

type TunnelRequest =
  /** Opens a socket other than the first. `body` is that of its `add` input. */
  | { readonly route: 'sockets'; readonly body: string }
  /** Carries the lines that a socket has queued. The last line may continue in the next request. */
  | { readonly route: 'events'; readonly body: string }

/** Send the request, and report its response as `answered`. */
export type PostEffect = TunnelRequest & {
  readonly kind: 'post'
  readonly socket: number
  readonly key: string
}

export type TunnelEffect =
  /** Starts the stream, and opens the first socket. `body` is that of its `add` input. */
  | { readonly kind: 'openStream'; readonly body: string }
  | PostEffect
  /** The socket has opened, received a message, or closed. Pass that on to its owner. */
  | { readonly kind: 'deliver'; readonly socket: number; readonly event: TunnelEvent }
  /** Closes all sockets with one request that outlives the page. */
  | { readonly kind: 'sayGoodbye'; readonly key: string }
  /** Abort the stream and all requests, and report the remaining sockets as broken. */
  | { readonly kind: 'end' }

/** Minimum interval between a socket's posts. All clients behind one proxy share a rate limit. */
export const POST_PERIOD_MS = 50
/** Timeout for a request. It is long enough to upload the largest body at 64 kbit/s. */
export const POST_TIMEOUT_MS = 45_000
/** Delay after a rate-limited request, unless the edge asks for a shorter one. */
export const RETRY_MS = 1_000
/** How long the stream stays open after a refusal, to deliver the event that gives the reason. */
export const REFUSAL_GRACE_MS = 1_000
/** How long a tunnel whose sockets are all closing keeps trying to send their last messages. */
export const FLUSH_TIMEOUT_MS = 2_000
/**
 * A stream is dead after this many checks without data. We count checks instead of measuring time,
 * so that a blocked event loop does not look like silence.
 */
const SILENT_CHECKS_MAX = 3

const EVENT_PREFIX = 'data: '

type SocketState =
  | 'opening'
  /** We have closed the socket before the edge has opened it. Once it opens, it is `closing`. */
  | 'cancelled'
  | 'open'
  /** We have closed the socket, and the edge has yet to confirm that. */
  | 'closing'
  | 'closed'

/** What has become of a socket's latest request. */
type Posting =
  | { readonly kind: 'idle' }
  | { readonly kind: 'inFlight'; readonly request: TunnelRequest; readonly timeoutAtMs: number }
  | { readonly kind: 'rateLimited'; readonly request: TunnelRequest; readonly retryAtMs: number }
  /** Its events are lost, so the socket must send nothing more. */
  | { readonly kind: 'refused' }

interface Socket {
  readonly number: number
  state: SocketState
  posting: Posting
  /** The encoded events that wait for the next request. An event may span several requests. */
  unsent: string
  /** The earliest time at which more events may be posted. */
  nextPostAtMs: number
}

/** A socket is wanted until either we or the edge close it. */
const isWanted = ({ state }: Socket) => state === 'opening' || state === 'open'
const isOpenAtEdge = ({ state }: Socket) => state === 'open' || state === 'closing'

export class TunnelMachine implements Machine<TunnelInput, TunnelEffect> {
  /** Every socket that the tunnel has carried. A socket's index is its number. */
  readonly #sockets: Socket[] = []
  readonly #lines = new LineSplitter()
  readonly #acceptsUntilMs: number
  /** Authorizes our requests. The edge sends it when the first socket has opened. */
  #key = ''
  #silentChecks = 0
  #silenceCheckAtMs = NEVER
  /** Set once the tunnel is only waiting for last events. */
  #endAtMs = NEVER
  #hasEnded = false
  #effects: TunnelEffect[] = []

  constructor(nowMs: number) {
    // The edge accepts new sockets on a tunnel only for a limited period. We stop earlier, so that
    // even a slow request arrives in time.
    this.#acceptsUntilMs = nowMs + TUNNEL_ADMISSION_PERIOD_MS - POST_TIMEOUT_MS
  }

  /** The number of sockets that are open or opening. */
  get wantedCount(): number {
    return this.#hasEnded ? 0 : this.#sockets.filter(isWanted).length
  }

  acceptsSockets(nowMs: number): boolean {
    const hasSpace = this.#sockets.length < TUNNEL_SOCKETS_MAX
    return this.wantedCount > 0 && hasSpace && nowMs < this.#acceptsUntilMs
  }

  get wakeAtMs(): number | undefined {
    let atMs = Math.min(this.#endAtMs, this.#silenceCheckAtMs)
    for (const socket of this.#sockets) {
      atMs = Math.min(atMs, timeoutAtMs(socket), postDueAtMs(socket))
    }

    return this.#hasEnded || atMs === NEVER ? undefined : atMs
  }

  receive(input: TunnelInput, nowMs: number): readonly TunnelEffect[] {
    // When the page closes, one last request closes all our sockets at the edge. We send it even if
    // the tunnel has ended, because the edge may not have noticed that yet.
    if (input.kind === 'pageHidden') {
      return this.#hasSocketsOpenAtEdge ? [{ kind: 'sayGoodbye', key: this.#key }] : []
    }

    if (this.#hasEnded) {
      return []
    }

    this.#effects = []
    this.#handle(input, nowMs)
    this.#postWhatIsDue(nowMs)

    return this.#effects
  }

  #handle(input: Exclude<TunnelInput, { kind: 'pageHidden' }>, nowMs: number): void {
    switch (input.kind) {
      case 'add':
        return this.#addSocket(input.body, nowMs)

      case 'send':
        return this.#enqueue(this.#getSocket(input.socket), input.line)

      case 'close':
        return this.#closeSocket(this.#getSocket(input.socket), input.code, nowMs)

      case 'streamStarted':
        this.#silenceCheckAtMs = nowMs + TUNNEL_HEARTBEAT_MS
        return

      case 'streamData':
        return this.#readStream(input.text, nowMs)

      case 'answered':
        return this.#onAnswer(input, nowMs)

      case 'broken':
        return this.#end()

      case 'wake':
        return this.#checkDeadlines(nowMs)
    }
  }

  // ---- sending ----------------------------------------------------------------------------------

  #addSocket(body: string, nowMs: number): void {
    const socket: Socket = {
      number: this.#sockets.length,
      state: 'opening',
      posting: { kind: 'idle' },
      unsent: '',
      nextPostAtMs: nowMs,
    }
    this.#sockets.push(socket)

    // The request that opens the stream also opens the first socket. Later ones need a POST.
    if (socket.number === 0) {
      this.#effects.push({ kind: 'openStream', body })
    } else {
      this.#post(socket, { route: 'sockets', body }, nowMs)
    }
  }

  #enqueue(socket: Socket, line: string): void {
    if (isWanted(socket)) {
      socket.unsent += line
    }
  }

  #closeSocket(socket: Socket, code: number, nowMs: number): void {
    if (isWanted(socket)) {
      this.#enqueue(socket, encodeEvent({ code, reason: '' }))
      socket.state = socket.state === 'open' ? 'closing' : 'cancelled'
    }

    this.#endIfUnused(nowMs)
  }

  #postWhatIsDue(nowMs: number): void {
    if (this.#hasEnded) {
      return
    }

    for (const socket of this.#sockets) {
      if (postDueAtMs(socket) > nowMs) {
        continue
      }

      if (socket.posting.kind === 'rateLimited') {
        this.#post(socket, socket.posting.request, nowMs)
      } else {
        const body = socket.unsent.slice(0, TUNNEL_POST_LENGTH_MAX)
        socket.unsent = socket.unsent.slice(body.length)
        socket.nextPostAtMs = nowMs + POST_PERIOD_MS
        this.#post(socket, { route: 'events', body }, nowMs)
      }
    }
  }

  #post(socket: Socket, request: TunnelRequest, nowMs: number): void {
    socket.posting = { kind: 'inFlight', request, timeoutAtMs: nowMs + POST_TIMEOUT_MS }
    this.#effects.push({ kind: 'post', socket: socket.number, key: this.#key, ...request })
  }

  #onAnswer(answer: PostAnswer, nowMs: number): void {
    const socket = this.#getSocket(answer.socket)
    const { posting } = socket

    if (answer.status === 204) {
      socket.posting = { kind: 'idle' }
    } else if (answer.status === 429 && posting.kind === 'inFlight') {
      // `retryAfterMs` is 0 if the edge names no delay. We never wait longer than `RETRY_MS`.
      const retryAtMs = nowMs + Math.min(answer.retryAfterMs || RETRY_MS, RETRY_MS)
      socket.posting = { kind: 'rateLimited', request: posting.request, retryAtMs }
    } else {
      socket.posting = { kind: 'refused' }
      this.#endBy(nowMs + REFUSAL_GRACE_MS)
    }
  }

  // ---- receiving --------------------------------------------------------------------------------

  #readStream(text: string, nowMs: number): void {
    this.#silentChecks = 0

    for (const line of this.#lines.push(text)) {
      if (line.startsWith(EVENT_PREFIX)) {
        this.#onEvent(line.slice(EVENT_PREFIX.length), nowMs)
      }

      if (this.#hasEnded) {
        return
      }
    }

    // While a long message for one socket is arriving, the other sockets' pongs queue behind it. We
    // deliver an empty message on each socket, so that the code using it does not time out.
    if (this.#lines.bufferedLength > 0) {
      for (const { number } of this.#sockets.filter(isOpenAtEdge)) {
        this.#effects.push({ kind: 'deliver', socket: number, event: { message: '' } })
      }
    }
  }

  /** Passes an event to its socket. A malformed event, or an unknown socket, ends the tunnel. */
  #onEvent(line: string, nowMs: number): void {
    const event = decodeEvent(line)
    const socket = event?.socket === undefined ? undefined : this.#sockets[event.socket]
    if (event === undefined || socket === undefined) {
      return this.#end()
    }

    this.#effects.push({ kind: 'deliver', socket: socket.number, event })

    if (isOpenedEvent(event)) {
      this.#key = event.key

      // If we cancelled the socket while it was opening, its queued close can now be sent.
      socket.state = isWanted(socket) ? 'open' : 'closing'
    } else if (isClosedEvent(event)) {
      socket.state = 'closed'
      socket.unsent = ''
      this.#endIfUnused(nowMs)
    }
  }

  // ---- ending -----------------------------------------------------------------------------------

  #checkDeadlines(nowMs: number): void {
    if (this.#silenceCheckAtMs <= nowMs) {
      this.#silentChecks++
      this.#silenceCheckAtMs = nowMs + TUNNEL_HEARTBEAT_MS
    }

    // A silent stream must go, or sockets that time out would reconnect through it.
    const isSilent = this.#silentChecks >= SILENT_CHECKS_MAX
    const hasTimedOut = this.#sockets.some((socket) => timeoutAtMs(socket) <= nowMs)
    if (isSilent || hasTimedOut || this.#endAtMs <= nowMs) {
      this.#end()
    }
  }

  /**
   * Ends the tunnel once no socket is wanted. If the edge has not confirmed every close yet, the
   * sockets get a moment to send their last messages.
   */
  #endIfUnused(nowMs: number): void {
    if (this.wantedCount > 0) {
      return
    }

    if (this.#hasSocketsOpenAtEdge) {
      this.#endBy(nowMs + FLUSH_TIMEOUT_MS)
    } else {
      this.#end()
    }
  }

  #endBy(atMs: number): void {
    this.#endAtMs = Math.min(this.#endAtMs, atMs)
  }

  #end(): void {
    this.#hasEnded = true
    this.#effects.push({ kind: 'end' })
  }

  get #hasSocketsOpenAtEdge(): boolean {
    return this.#sockets.some(isOpenAtEdge)
  }

  /** Inputs refer only to sockets that an earlier `add` has created. */
  #getSocket(socketNumber: number): Socket {
    return this.#sockets[socketNumber] as Socket
  }
}

function timeoutAtMs({ posting }: Socket): number {
  return posting.kind === 'inFlight' ? posting.timeoutAtMs : NEVER
}

/** Returns when the socket's next request is due, or `NEVER` if it has none or cannot send yet. */
function postDueAtMs(socket: Socket): number {
  const { posting, unsent, nextPostAtMs } = socket
  if (posting.kind === 'rateLimited') {
    return posting.retryAtMs
  }

  const isReady = posting.kind === 'idle' && unsent !== '' && isOpenAtEdge(socket)
  return isReady ? nextPostAtMs : NEVER
}
