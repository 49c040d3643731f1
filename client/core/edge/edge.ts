// One edge, with the credentials that admit this client to it. All sockets and requests to the edge
// share this object. Its base class (edge-server.ts) has everything that needs no credentials.
//
// A *pass* is a credential that the edge issues in exchange for a signed request. The request
// answers a *challenge*, which may demand proof of work. A *token* comes from the application
// instead, and says what the user may do. Both are sent in one string, joined by a dot.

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
import { RECONNECT_MAX_MS } from '../../../protocol/core/reconnecting-socket/limits.ts'
import { loadCode } from '../base/lazy-code.ts'
import { nowMs } from '../base/monotonic-time.ts'
import type { HeldPass } from '../identity/pass-store.ts'
import { EdgeServer, loadRequestCode } from './edge-server.ts'
import type { ChallengeAnswer } from './proof-of-work.ts'

export interface PassOptions {
  readonly signal?: AbortSignal | undefined
  /**
   * The room whose socket the pass will open. A room also accepts a signed request in place of a
   * pass, which saves a new client a round trip.
   */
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

export class Edge extends EdgeServer {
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

  /** True if this URL has behaved like a Waypost edge before. */
  get isKnown(): boolean {
    return this.info !== undefined || this.#heldPass !== undefined
  }

  /**
   * Resolves to the first of these that applies:
   * 1. The pass that we hold, if it is still usable.
   * 2. If `room` is given, a signed request, which the room accepts in place of a pass.
   * 3. A new pass, which we request over HTTP.
   *
   * Rejects with `aborted`, `edge-unreachable` or `not-allowed`.
   */
  async pass({ room, signal }: PassOptions = {}): Promise<string> {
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

    if (this.#heldPass !== undefined && Date.now() < this.#heldPass.untilMs) {
      return this.#heldPass.pass
    }

    if (room !== undefined) {
      return toBase64url(await this.signRequest({ room, signal }))
    }

    const { requestPass } = await loadRequestCode()
    return requestPass(this, signal)
  }

  /**
   * Resolves to the credentials for a socket: the result of `pass`, and a token if the client has
   * any.
   *
   * @param tokenScope The room or document that the token must cover.
   * @param socketKey Any object that stays the same across one socket's attempts. It lets `tokens`
   * recognize a first attempt, for which a recent token may do.
   */
  async credentials(options: PassOptions, tokenScope: string | undefined, socketKey: object) {
    // `refresh` returns the token with the separating dot already in front.
    const [pass, dotAndToken = ''] = await Promise.all([
      this.pass(options),
      this.client.tokens?.refresh(tokenScope, socketKey),
    ])
    return pass + dotAndToken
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

  /** Records that this server cannot serve the client. For a while, `pass` then rejects. */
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
