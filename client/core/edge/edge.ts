// Represents one edge: its URL, its description of itself, and the pass that admits this client to
// it. All sockets and requests to the edge share this object, and record their failures in it.
//
// A *pass* is a credential that the edge issues in exchange for a signed request. The request
// answers a *challenge*, which may demand proof of work. A *token* comes from the application
// instead, and says what the user may do.

import {
  PASS_LIFETIME_MS,
  PASS_RENEWAL_MS,
  PROOF_OF_WORK_BYTES,
} from '../../../protocol/core/admission/limits.ts'
import {
  encodePassRequest,
  hashAudience,
  makeClientChallenge,
  roomSocketBinding,
} from '../../../protocol/core/admission/pass-request.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { lazy } from '../../../protocol/core/base/promises.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { RECONNECT_MAX_MS } from '../../../protocol/core/reconnecting-socket/limits.ts'
import type { DeclineReason } from '../../../protocol/core/wire/frame-registry.ts'
import type { Failures } from '../base/failures.ts'
import { type LoadOptions, loadCode } from '../base/lazy-code.ts'
import { nowMs } from '../base/monotonic-time.ts'
import type { Identity } from '../identity/identity.ts'
import type { HeldPass, PassStore } from '../identity/pass-store.ts'
import type { Storage } from '../identity/storage.ts'
import type { EdgeInfo } from './edge-info.ts'
import type { ChallengeAnswer } from './proof-of-work.ts'
import type { TokenProvider } from './tokens.ts'
import type { TunnelSocket } from './tunnel-socket.ts'
import type { TunnelTransport } from './tunnel-transport.ts'

export type EdgeSockets = typeof import('./node-web-socket.ts')

export const loadRequests = (options?: LoadOptions) =>
  loadCode(() => import('./requests.ts'), options)

/** What an `Edge` needs from the client that it belongs to. */
export interface EdgeClient {
  readonly network: string
  /** The reason why this client never connects directly to peers, if that is the case. */
  readonly directDisabledReason?: DeclineReason | undefined
  readonly identity: Identity
  readonly suite: Suite
  /** If there is none, the code that first needs it sets this to a storage in memory. */
  storage?: Storage
  readonly failures: Failures
  readonly tokens?: TokenProvider | undefined
  /**
   * Set in Node, where closing a WebSocket on a dead connection needs a workaround, and in the
   * backend's Durable Object, which calls its edge without a network.
   */
  readonly sockets?: EdgeSockets | undefined
  /** Replaces the global `fetch` for requests to the edge. */
  readonly fetch?: typeof fetch
  readonly passes?: PassStore | undefined
  /** Aborts when the client has closed. This cancels all requests to edges. */
  readonly closed?: AbortSignal
  /**
   * Returns the `traceparent` of the application's own trace (W3C Trace Context). The edge adds its
   * spans to that trace.
   */
  readonly traceparent?: (() => string | undefined) | undefined
}

export interface PassOptions {
  readonly signal?: AbortSignal | undefined
  /**
   * The room whose socket the pass will open. When joining a room, the client can present a signed
   * pass request in place of a pass.
   */
  readonly room?: string | undefined
}

/**
 * We stop using a pass this long before it expires, so that it cannot expire during a slow join.
 */
const EXPIRY_MARGIN_MS = 300_000

/**
 * How long a permanent refusal is remembered. This is long enough for every reconnecting socket to
 * make an attempt, see the refusal and stop. After that, new calls contact the edge again.
 */
const REFUSAL_LIFETIME_MS = 2 * RECONNECT_MAX_MS

const INFO_TIMEOUT_MS = 10_000

export class Edge {
  /** The edge's base URL, which always ends in a slash. */
  readonly url: URL
  /** The edge's latest description of itself. */
  info: EdgeInfo | undefined
  /**
   * When to request the next pass over a socket, in monotonic time. The pass itself expires by
   * wall-clock time, which keeps advancing during sleep.
   */
  renewAtMs = Number.POSITIVE_INFINITY
  /**
   * Why the last request for `info` failed. We also use this error to explain a failed WebSocket,
   * which reports no cause of its own. Cleared when the edge answers or accepts a socket.
   */
  problem: WaypostError | undefined

  // The code that makes requests and opens sockets keeps its findings in the next three fields.

  /** Why the last HTTP request, other than for `info`, failed. edge-fetch.ts sets and clears it. */
  lastFailure: WaypostError | undefined
  /** Opens sockets over HTTP. diagnosis.ts sets this while the network blocks WebSockets. */
  tunnel: TunnelTransport | undefined
  /**
   * The kinds of background work for which this edge has denied access despite a fresh token, with
   * its reason. Further attempts fail at once, without sending a request or calling `token()`. Each
   * kind of work has its own entry, because a token may lack just one right. edge-fetch.ts and
   * edge-socket.ts add the entries.
   */
  readonly denials = new Map<string, WaypostError>()

  /** `Edges` replaces this when it takes over an edge that was created before it. */
  client: EdgeClient
  /** Set by `setRefusal`. Until it expires, `pass` rejects with its error. */
  #refusal: { readonly error: WaypostError; readonly untilMs: number } | undefined
  #heldPass: HeldPass | undefined
  /** Resolves when the pass stored by an earlier session of this identity has been loaded. */
  #restored: Promise<void> | undefined
  /** The edge's unanswered challenge, as base64url. The next request for a pass must answer it. */
  #challenge: string | undefined

  constructor(url: URL, client: EdgeClient) {
    this.url = url
    this.client = client
  }

  /**
   * Returns the URL of a path on this edge. The trace context goes into the URL, because browsers
   * cannot set headers on a WebSocket.
   */
  address(path: string): URL {
    const { network, traceparent } = this.client
    const address = new URL(path, this.url)
    address.searchParams.set('network', network)

    const trace = traceparent?.()
    if (trace !== undefined) {
      address.searchParams.set('traceparent', trace)
    }

    return address
  }

  socketAddress(path: string): URL {
    const address = this.address(path)
    address.protocol = address.protocol === 'https:' ? 'wss:' : 'ws:'
    return address
  }

  openWebSocket(url: URL, subprotocols?: string[]): WebSocket {
    return this.client.sockets?.openWebSocket(url, subprotocols) ?? new WebSocket(url, subprotocols)
  }

  closeSocket(socket: WebSocket | TunnelSocket, code?: number): void {
    const { sockets } = this.client
    if (sockets === undefined) {
      socket.close(code)
    } else {
      sockets.closeWebSocket(socket, code)
    }
  }

  /**
   * Resolves to a pass for this edge. If the client has no pass yet and `room` is set, resolves to
   * a signed pass request instead. Without `room`, a missing pass is requested over HTTP. Rejects
   * with `aborted`, `edge-unreachable` or `not-allowed`.
   */
  async pass({ room, signal }: PassOptions = {}): Promise<string> {
    // The first call loads the pass that an earlier page has stored.
    this.#restored ??= this.client.passes?.get(this.#storageKey).then((stored) => {
      if (stored !== undefined) {
        this.#holdPass(stored)
      }
    })
    await this.#restored

    if (this.#refusal !== undefined && nowMs() < this.#refusal.untilMs) {
      throw this.#refusal.error
    }

    if (this.#heldPass !== undefined && Date.now() < this.#heldPass.untilMs) {
      return this.#heldPass.pass
    }

    if (room !== undefined) {
      return toBase64url(await this.signRequest({ room, signal }))
    }

    const { requestPass } = await loadRequests()
    return requestPass(this, signal)
  }

  /**
   * Resolves to the credentials for a socket: the pass, followed by the token for `room` if there
   * is one. `socket` is any object that stays the same across one socket's attempts. The token
   * provider uses it to recognize a first attempt, for which a recent token will do.
   */
  async passWithToken(options: PassOptions, room: string | undefined, socket: object) {
    // The provider returns the token with its separating dot.
    const parts = await Promise.all([this.pass(options), this.client.tokens?.fresh(room, socket)])
    return parts.join('')
  }

  /**
   * Returns a signed request for a pass. It answers the edge's last challenge, or one that the
   * client generates itself.
   */
  async signRequest({ room, signal }: PassOptions): Promise<Uint8Array<ArrayBuffer>> {
    const { network, identity, suite } = this.client
    const challenge = this.#challenge
    this.#challenge = undefined

    // The signature covers the edge, the network and the socket, so it is useless anywhere else.
    const audience = await hashAudience(suite.hash, this.url.origin, network)
    const socket = room === undefined ? undefined : roomSocketBinding(room, identity.session)
    let answer: ChallengeAnswer | undefined

    if (challenge) {
      const { answerChallenge } = await loadRequests()
      answer = await answerChallenge(suite.hash, challenge, audience, identity.bytes, { signal })
    }

    // Without a valid challenge, we generate one. It needs no proof of work, but the edge may
    // refuse it and send its own.
    answer ??= {
      challenge: makeClientChallenge(Date.now(), suite.random),
      proofOfWork: new Uint8Array(PROOF_OF_WORK_BYTES),
    }

    return encodePassRequest(answer.challenge, audience, answer.proofOfWork, identity.key, socket)
  }

  /** Stores a new pass from the edge. The pass is opaque to the client. */
  setPass(pass: string): void {
    // We compute the expiry from the pass's lifetime, because our clock may differ from the edge's.
    this.#holdPass({ pass, untilMs: Date.now() + PASS_LIFETIME_MS - EXPIRY_MARGIN_MS })
    this.#persistPass()
  }

  /**
   * Forgets a pass or pass request that the edge has refused. The next request must answer
   * `challenge`.
   */
  dropPass(pass: string, challenge?: string): void {
    this.#challenge = challenge

    // Another socket may have obtained a newer pass in the meantime, which we keep.
    const [passWithoutToken] = pass.split('.')
    if (this.#heldPass?.pass !== passWithoutToken) {
      return
    }

    this.#heldPass = undefined
    this.#persistPass()
  }

  /** Stores a challenge from the edge, which the next request for a pass will answer. */
  setChallenge(challenge: string): void {
    this.#challenge = challenge
  }

  /**
   * Requests the edge's description once, and caches it. Direct connections and some features need
   * it, but sending the first message does not.
   */
  readonly fetchInfo = lazy(() => this.refreshInfo())

  /** True if this URL has behaved like a Waypost edge before. */
  get isKnown(): boolean {
    return this.info !== undefined || this.#heldPass !== undefined
  }

  /**
   * Requests the edge's description, bypassing the cache. The request is sent while the code that
   * reads the answer loads, which saves the first direct connection a round trip.
   */
  async refreshInfo(signal = AbortSignal.timeout(INFO_TIMEOUT_MS)): Promise<EdgeInfo> {
    const { identity, closed = signal } = this.client
    const address = this.address('v1/bootstrap')

    // The response includes a signed ticket, which the edge's statistics of direct connection
    // attempts use. It is valid only for the connection id that we name here.
    address.searchParams.set('tab', identity.connectionId)

    const send = this.client.fetch ?? fetch
    const answer = send(address, { signal: AbortSignal.any([signal, closed]) })
    answer.catch(() => {}) // It is awaited below, unless the download fails first.

    const { readEdgeInfo } = await loadRequests()
    try {
      this.info = await readEdgeInfo(this, answer)
      this.problem = undefined
      return this.info
    } catch (error) {
      this.problem = error as WaypostError
      throw error
    }
  }

  /**
   * Records that the server at this URL cannot serve this client, so that no further sockets are
   * opened to it.
   */
  setRefusal(error: WaypostError): void {
    this.#refusal = { error, untilMs: nowMs() + REFUSAL_LIFETIME_MS }
  }

  #persistPass(): void {
    const { passes, failures } = this.client
    passes?.set(this.#storageKey, this.#heldPass).catch(failures.reporter('storing a pass'))
  }

  #holdPass(held: HeldPass): void {
    this.#heldPass = held

    // Plan the renewal for between half of `PASS_RENEWAL_MS` and all of it before the pass expires.
    // The jitter keeps clients that joined together from renewing together.
    const expiresInMs = held.untilMs + EXPIRY_MARGIN_MS - Date.now()
    const leadMs = PASS_RENEWAL_MS * (1 - Math.random() / 2)
    this.renewAtMs = nowMs() + expiresInMs - leadMs
  }

  get #storageKey(): string {
    return `${this.url.href} ${this.client.network}`
  }
}
