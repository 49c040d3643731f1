// One edge: its URLs, its description of itself, and the credentials that admit this client to it.
// All sockets and requests to the edge share this object.
//
// The credentials are the edge's pass and, if the client has any, the application's token. Both are
// sent in one string, joined by a dot.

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
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { lazy } from '../../../protocol/core/base/promises.ts'
import { RECONNECT_MAX_MS } from '../../../protocol/core/reconnecting-socket/limits.ts'
import { nowMs } from '../base/clock.ts'
import { loadCode } from '../base/lazy-code.ts'
import type { HeldPass } from '../identity/pass-store.ts'
import type { EdgeClient } from './edge-client.ts'
import { type EdgeInfo, readEdgeInfo } from './edge-info.ts'
import type { ChallengeAnswer } from './proof-of-work.ts'
import type { TunnelSocket, TunnelTransport } from './tunnel.ts'

const INFO_TIMEOUT_MS = 10_000

interface PassOptions {
  readonly signal?: AbortSignal | undefined
  /** The room whose socket the pass will open. */
  readonly room?: string | undefined
}

/**
 * We stop using a pass this long before it expires, so that it cannot expire during a slow join.
 */
const EXPIRY_MARGIN_MS = 300_000

/**
 * How long a fatal error is remembered. This is long enough for every reconnecting socket to make
 * an attempt, see the error and stop. After that, new calls contact the edge again.
 */
const FATAL_ERROR_LIFETIME_MS = 2 * RECONNECT_MAX_MS

export class Edge {
  /** The edge's base URL, which always ends in a slash. */
  readonly url: URL
  readonly client: EdgeClient
  /** The edge's description of its version and settings. */
  info: EdgeInfo | undefined
  /**
   * Why the last request for `info` failed. This error also explains a failed WebSocket, which
   * reports no cause of its own.
   */
  infoError: WaypostError | undefined
  /** Why the last request of `fetchFromEdge` failed. Features report it when a call times out. */
  httpError: WaypostError | undefined
  /** Opens sockets over HTTP. `diagnose` sets it while the network blocks WebSockets. */
  tunnel: TunnelTransport | undefined

  /** When an open socket should ask for the next pass, in monotonic time. */
  renewAtMs = Number.POSITIVE_INFINITY
  /**
   * The kinds of background work for which this edge has denied the user access, each with its
   * error. Requests and sockets check this first, so that they do not keep trying.
   */
  readonly deniedWork = new Map<string, WaypostError>()
  /** It expires by the wall clock, which keeps advancing while the device sleeps. */
  #heldPass: HeldPass | undefined
  /** Resolves when the pass that an earlier page has stored has been loaded. */
  #restoring: Promise<void> | undefined
  /** The edge's unanswered challenge, as base64url. The next request for a pass must answer it. */
  #challenge: string | undefined
  #fatalError: WaypostError | undefined
  /** In monotonic time. */
  #fatalUntilMs = 0

  constructor(url: URL, client: EdgeClient) {
    this.url = url
    this.client = client
  }

  /** True if this URL has behaved like a Waypost edge before. */
  get isKnown(): boolean {
    return this.info !== undefined || this.#heldPass !== undefined
  }

  // ---- what needs no credentials ----------------------------------------------------------------

  /**
   * Returns the URL of a path on this edge. The trace context goes into the URL, because browsers
   * cannot set headers on a WebSocket.
   */
  urlOf(path: string): URL {
    const { network, traceparent } = this.client
    const url = new URL(path, this.url)
    url.searchParams.set('network', network)

    const trace = traceparent?.()
    if (trace !== undefined) {
      url.searchParams.set('traceparent', trace)
    }

    return url
  }

  socketUrlOf(path: string): URL {
    const url = this.urlOf(path)
    url.protocol = url.protocol.replace('http', 'ws')
    return url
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
   * Requests the info once, and caches it. Direct connections and some features need it, but
   * sending the first message does not.
   */
  readonly fetchInfo = lazy(() => this.refreshInfo())

  /** Requests the info, bypassing the cache, and updates `info` and `infoError`. */
  async refreshInfo(timeout = AbortSignal.timeout(INFO_TIMEOUT_MS)): Promise<EdgeInfo> {
    const { identity, closed } = this.client
    const url = this.urlOf('v1/bootstrap')

    // The response includes a signed ticket, which the edge's statistics of direct connection
    // attempts use. It is valid only for the connection id that we name here.
    url.searchParams.set('tab', identity.connectionId)

    const send = this.client.fetch ?? fetch
    const response = send(url, { signal: closed ? AbortSignal.any([timeout, closed]) : timeout })

    try {
      this.info = await readEdgeInfo(this, response)
      this.infoError = undefined
      return this.info
    } catch (error) {
      this.infoError = error as WaypostError
      throw error
    }
  }

  // ---- credentials ------------------------------------------------------------------------------

  /** Resolves to the pass that we hold, if it is still usable. Rejects after a fatal error. */
  async findPass(): Promise<string | undefined> {
    // `get` never rejects, because it treats a failed read as a missing pass.
    this.#restoring ??= this.client.passes?.get(this.#storageKey).then((stored) => {
      if (stored !== undefined) {
        this.#holdPass(stored)
      }
    })
    await this.#restoring

    if (this.#fatalError !== undefined && nowMs() < this.#fatalUntilMs) {
      throw this.#fatalError
    }

    const held = this.#heldPass
    return held !== undefined && Date.now() < held.untilMs ? held.pass : undefined
  }

  /**
   * A room accepts a signed request in place of a pass, which saves a new client a round trip.
   * Other routes need `obtainPass` (pass-request.ts), whose code a chat does not load.
   */
  async passForRoom(room: string, signal?: AbortSignal): Promise<string> {
    return (await this.findPass()) ?? toBase64url(await this.signRequest({ room, signal }))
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
    const binding = room === undefined ? undefined : roomSocketBinding(room, identity.session)
    let answer: ChallengeAnswer | undefined

    if (challenge) {
      const { answerChallenge } = await loadCode(() => import('./proof-of-work.ts'))
      answer = await answerChallenge(suite.hash, challenge, audience, identity.bytes, { signal })
    }

    // Without a valid challenge, we generate one. It needs no proof of work, but the edge may
    // refuse it and send its own.
    answer ??= {
      challenge: makeClientChallenge(Date.now(), suite.random),
      proofOfWork: new Uint8Array(PROOF_OF_WORK_BYTES),
    }

    return encodePassRequest(answer.challenge, audience, answer.proofOfWork, identity.key, binding)
  }

  /** Stores a challenge from the edge, which the next request for a pass will answer. */
  setChallenge(challenge: string): void {
    this.#challenge = challenge
  }

  /** Stores a new pass from the edge. */
  setPass(pass: string): void {
    // We compute the expiry from the pass's lifetime, because our clock may differ from the edge's.
    const expiresAtWallMs = Date.now() + PASS_LIFETIME_MS
    this.#holdPass({ pass, untilMs: expiresAtWallMs - EXPIRY_MARGIN_MS })
    this.#persistPass()
  }

  /** Forgets the pass in credentials that the edge has refused, perhaps with a new `challenge`. */
  dropPass(credentials: string, challenge?: string): void {
    this.#challenge = challenge

    // Another socket may have obtained a newer pass in the meantime, which we keep.
    const [refusedPass] = credentials.split('.')
    if (this.#heldPass?.pass === refusedPass) {
      this.#heldPass = undefined
      this.#persistPass()
    }
  }

  /** Records that this server cannot serve the client. For a while, `findPass` then rejects. */
  setFatalError(error: WaypostError): void {
    this.#fatalError = error
    this.#fatalUntilMs = nowMs() + FATAL_ERROR_LIFETIME_MS
  }

  #holdPass(held: HeldPass): void {
    this.#heldPass = held

    // `setPass` has subtracted the margin from `untilMs`. Adding it back gives the real expiry.
    const expiresInMs = held.untilMs + EXPIRY_MARGIN_MS - Date.now()

    // We renew early by a random time, so that clients that joined together do not renew together.
    const earlyByMs = PASS_RENEWAL_MS * (1 - Math.random() / 2)
    this.renewAtMs = nowMs() + expiresInMs - earlyByMs
  }

  #persistPass(): void {
    const { passes, failures } = this.client
    passes?.set(this.#storageKey, this.#heldPass).catch(failures.reporter('storing a pass'))
  }

  get #storageKey(): string {
    return `${this.url.href} ${this.client.network}`
  }
}
