// Makes the HTTP requests to the mailboxes at one edge, with the proofs that they demand. Network
// failures are returned as values rather than thrown, because callers retry a failed request
// instead of reporting an error.

import { type Challenge, readChallenge } from '../../../protocol/core/admission/challenge.ts'
import { CHALLENGE_LIFETIME_MS } from '../../../protocol/core/admission/limits.ts'
import { hashAudience } from '../../../protocol/core/admission/pass-request.ts'
import { proofOfWorkBinding } from '../../../protocol/core/admission/proof-of-work.ts'
import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import { hasErrorCode, type WaypostError } from '../../../protocol/core/base/errors.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { readStream } from '../../../protocol/core/base/read-stream.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import { findQuotaProblemInResponse } from '../../../protocol/core/edge/allowance/quota.ts'
import { parseEdgeError } from '../../../protocol/core/edge/error-response.ts'
import { refusalError } from '../../../protocol/core/edge/refusal-error.ts'
import { isPeerId, type PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { isDenial } from '../../../protocol/core/wire/frame-registry.ts'
import {
  accessMac,
  envelopeHash,
  isDayNear,
  mailResource,
  PREKEY_PROOF_CONTENT,
  toEnvelopeId,
  utcDayNumber,
} from '../../../protocol/mail/crypto/put-proof.ts'
import {
  MAIL_BATCH_ENVELOPES_MAX,
  MAIL_DEVICES_MAX,
  MAIL_ENVELOPE_BYTES_MAX,
  MAIL_PEERS_MAX,
  MAIL_UNREADABLE_IDS_MAX,
} from '../../../protocol/mail/limits.ts'
import type { DeviceList } from '../../../protocol/mail/mailbox/devices.ts'
import {
  encodePutBatch,
  MAIL_REFUSALS,
  type MailRefusal,
  type Proof,
  type PutRequest,
} from '../../../protocol/mail/put-request.ts'
import {
  type EdgeAccess,
  type EdgeRequest,
  type FeatureHost,
  nowMs,
  solveChallenge,
} from '../../host/index.ts'
import { type DeviceAddress, splitAddress } from '../device-address.ts'

/** The largest ordinary response, a device's public keys, is 11 KiB. */
const RESPONSE_BYTES_MAX = 64 * KIB

/** This allows one retry each for a wrong day, an old access key, no login and an old challenge. */
const PROOF_ATTEMPTS_MAX = 5

export interface MailboxRequest extends EdgeRequest {
  /** A larger response counts as a failed request. */
  readonly bytesMax?: number
}

export interface Answer {
  /** Undefined if the edge has sent no valid response. `cause` then says why. */
  readonly status: number | undefined
  readonly isSuccess: boolean
  readonly body: Readonly<Record<string, unknown>>
  /** The remaining fields describe a failure. */
  readonly code: string | undefined
  readonly retryAfterMs: number
  readonly problem: string
  readonly cause?: unknown
}

/** A put request, and the hash of its envelope. */
export type HashedPut = PutRequest & { readonly digest: Uint8Array }

export interface SealedEnvelope extends Pick<HashedPut, 'envelope' | 'digest' | 'priority'> {
  readonly expiresAtMs: number
}

export interface PutOptions {
  readonly accessKey: Uint8Array | undefined
  /** If set, the edge refuses the put if the peer's devices have changed since this version. */
  readonly listVersion?: string | undefined
  /** True if others have caused this put. It then leaves the user's own allowance alone. */
  readonly isReceipt?: boolean | undefined
  /** If this is set, we fall back on another proof when the mailbox refuses the access key. */
  onWrongKey?(accessKey: Uint8Array): Promise<void>
}

export type PutAnswer =
  /**
   * The first `count` envelopes were stored, and the others have no outcome yet. The mailbox will
   * delete the very first one at `firstExpiresAtMs`.
   */
  | {
      readonly kind: 'stored'
      readonly count: number
      readonly firstExpiresAtMs: number
      readonly hasNewUnreadable: boolean
    }
  | PutRefusal

export interface PutRefusal {
  readonly kind: 'refused'
  readonly reason:
    | Exclude<MailRefusal, 'malformed' | 'internal'>
    | 'devices-changed'
    | 'unreachable'
    /** The edge does not let this client make the request. */
    | 'denied'
    /** Any other error, such as a fault of the edge or an upload that has broken off. */
    | 'failed'
  readonly retryAfterMs: number
  /** What the edge has answered, if it has. */
  readonly problem?: string
}

export type PrekeysAnswer =
  | {
      readonly kind: 'prekeys'
      readonly bundle: Uint8Array | undefined
      readonly challenge: Challenge
      readonly proofOfWorkNeeded: boolean
    }
  | {
      readonly kind: 'refused'
      readonly reason: 'no-such-mailbox' | 'quota' | 'unreachable'
      readonly retryAfterMs: number
    }

interface KnownChallenge {
  readonly kind: 'challenge'
  readonly challenge: Challenge
  readonly receivedAtMs: number
}

const UNREACHABLE = { kind: 'refused', reason: 'unreachable', retryAfterMs: 0 } as const

export class MailboxApi {
  readonly #host: FeatureHost
  readonly #edge: EdgeAccess
  readonly #onUserDenied: (error: WaypostError) => void
  /**
   * A request that names no device goes to the peer's first device. This says which one that is,
   * according to the last list that we have fetched.
   */
  readonly #firstDevices = new BoundedMap<PeerId, PeerId | undefined>(MAIL_PEERS_MAX)
  /** The latest challenge from each mailbox. */
  readonly #challenges = new BoundedMap<DeviceAddress, KnownChallenge>(MAIL_PEERS_MAX)
  /**
   * Set if the edge has refused the day in a MAC of ours. We then take the date from this
   * challenge, because our clock is too far off to have been corrected.
   */
  #dateSource: KnownChallenge | undefined
  /** True once the edge has said that our credentials name no user. */
  #isGuest = false
  readonly #closing = new AbortController()
  /** Aborts only the requests that are in flight now, whereas `#closing` also aborts later ones. */
  #inFlight = new AbortController()

  /** `onUserDenied` is called when the edge or the application's `token()` refuses the user. */
  constructor(host: FeatureHost, edge: EdgeAccess, onUserDenied: (error: WaypostError) => void) {
    this.#host = host
    this.#edge = edge
    this.#onUserDenied = onUserDenied
  }

  /**
   * True if we expect to need no proof of work. Only the edge knows whether a token names a user,
   * so we assume that it does until the edge says otherwise.
   */
  get mayBeLoggedIn(): boolean {
    return !this.#isGuest && (this.#edge.checksAccess || this.#host.waypost.userId !== undefined)
  }

  /** Aborts the requests in flight, so that they can be retried at another edge. */
  abort(): void {
    this.#inFlight.abort()
    this.#inFlight = new AbortController()
  }

  /** Stops all requests and proofs of work. */
  close(): void {
    this.#closing.abort()
  }

  // ---- putting envelopes ------------------------------------------------------------------------

  /** Stores as many envelopes as one request can carry, and replaces a proof that is refused. */
  async proveAndPut(
    mailbox: DeviceAddress,
    envelopes: readonly SealedEnvelope[],
    { accessKey: givenKey, onWrongKey, ...options }: PutOptions,
  ): Promise<PutAnswer> {
    let accessKey = givenKey

    for (let attempt = 1; ; attempt++) {
      const puts = await this.#addProofs(mailbox, envelopes, accessKey)
      if (!Array.isArray(puts)) {
        return puts
      }

      const answer = await this.put(mailbox, puts, options)
      if (answer.kind === 'stored' || attempt === PROOF_ATTEMPTS_MAX) {
        return answer
      }

      if (answer.reason === 'not-logged-in') {
        this.#isGuest = true
        continue
      }

      if (answer.reason === 'bad-proof-of-work' || answer.reason === 'stale-proof-of-work') {
        this.#challenges.delete(mailbox)
        continue
      }

      const { proof } = puts[0] as HashedPut
      if (answer.reason !== 'bad-access' || proof.kind !== 'access') {
        return answer
      }

      // A mailbox refuses a MAC for the wrong day just as it does one with the wrong key. A new
      // challenge tells the two apart, because it states the edge's time.
      this.#challenges.delete(mailbox)
      const fresh = await this.#fetchChallenge(mailbox)
      if (fresh.kind === 'refused') {
        return fresh
      }

      if (!isDayNear(proof.day, fresh.challenge.timeMs)) {
        this.#dateSource = fresh
      } else if (onWrongKey === undefined) {
        return answer
      } else {
        await onWrongKey(accessKey as Uint8Array)
        accessKey = undefined
      }
    }
  }

  /** Makes one request, whose refusal applies to the first envelope. */
  async put(
    mailbox: DeviceAddress,
    puts: readonly HashedPut[],
    { listVersion, isReceipt }: Pick<PutOptions, 'listVersion' | 'isReceipt'> = {},
  ): Promise<PutAnswer> {
    const path = `messages${toQuery({ listVersion, receipt: isReceipt ? '1' : undefined })}`

    // On an open edge the request carries no pass, so that it does not identify its sender. It has
    // no content type either, so that browsers skip the CORS preflight.
    const init = { method: 'POST', body: encodePutBatch(puts), withPass: false }
    const answer = await this.request(this.#pathTo(mailbox, path), init)
    const { status, isSuccess, body, code, retryAfterMs, problem } = answer

    const stored = isSuccess && Array.isArray(body.stored) ? body.stored : []
    const count = countStored(puts, stored)
    if (count > 0) {
      // If the edge names no time, we assume that it will not delete the envelope early.
      const { expiresAt } = stored[0]
      const firstExpiresAtMs = Number.isSafeInteger(expiresAt) ? expiresAt : Infinity

      return {
        kind: 'stored',
        count,
        firstExpiresAtMs,
        hasNewUnreadable: body.hasNewUnreadable === true,
      }
    }

    // A success that echoes no id cannot have come from the mailbox.
    if (status === undefined || isSuccess) {
      return UNREACHABLE
    }

    const reason = toRefusalReason(status, code)
    if (reason === 'bad-access') {
      // Another device may have become the first, so the next attempt must name its device.
      this.#firstDevices.delete(splitAddress(mailbox).peer)
    }

    return { kind: 'refused', reason, retryAfterMs, problem }
  }

  // ---- proofs -----------------------------------------------------------------------------------

  /** Adds a proof to as many envelopes as fit into one request. A proof of work covers only one. */
  async #addProofs(
    mailbox: DeviceAddress,
    envelopes: readonly SealedEnvelope[],
    accessKey: Uint8Array | undefined,
  ): Promise<HashedPut[] | PutRefusal> {
    const puts: HashedPut[] = []
    let bytes = 0

    for (const { expiresAtMs, ...sealed } of envelopes.slice(0, MAIL_BATCH_ENVELOPES_MAX)) {
      // A request may be only a little larger than `MAIL_ENVELOPE_BYTES_MAX`. Envelopes are padded
      // to multiples of 4 KiB, so any total below that limit leaves 4 KiB for the other fields.
      bytes += sealed.envelope.length
      if (puts.length > 0 && bytes >= MAIL_ENVELOPE_BYTES_MAX) {
        break
      }

      const proof = await this.#prove(mailbox, accessKey, sealed.digest)
      if (proof.kind === 'refused') {
        return proof
      }

      const ttlS = Math.max(1, Math.ceil((expiresAtMs - this.#host.edge.clock.dateMs()) / 1_000))
      puts.push({ ...sealed, ttlS, proof })

      if (proof.kind === 'proofOfWork') {
        break
      }
    }

    return puts
  }

  /**
   * Returns a refusal if we need a challenge and cannot get one. `digest` is the envelope's hash.
   */
  async #prove(
    mailbox: DeviceAddress,
    accessKey: Uint8Array | undefined,
    digest: Uint8Array,
  ): Promise<Proof | PutRefusal> {
    if (accessKey !== undefined) {
      const source = this.#dateSource
      const edgeDateMs = source && source.challenge.timeMs + nowMs() - source.receivedAtMs
      const day = utcDayNumber(edgeDateMs ?? this.#host.edge.clock.dateMs())

      const mac = await accessMac(this.#host.suite.hash, accessKey, ownerOf(mailbox), day, digest)
      return { kind: 'access', day, mac }
    }

    if (this.mayBeLoggedIn) {
      return { kind: 'login' }
    }

    const answer = await this.#fetchChallenge(mailbox)
    if (answer.kind === 'refused') {
      return answer
    }

    const proofOfWork = await this.#solve(mailbox, answer.challenge, digest)
    return { kind: 'proofOfWork', challenge: answer.challenge.bytes, proofOfWork }
  }

  /** Reuses the mailbox's last challenge during the first half of its lifetime. */
  async #fetchChallenge(mailbox: DeviceAddress): Promise<KnownChallenge | PutRefusal> {
    const known = this.#challenges.get(mailbox)
    if (known !== undefined && nowMs() - known.receivedAtMs < CHALLENGE_LIFETIME_MS / 2) {
      return known
    }

    const answer = await this.getPrekeys(mailbox, '?challenge=only')
    if (answer.kind === 'prekeys') {
      return this.#rememberChallenge(mailbox, answer.challenge)
    }

    // We have not offered the message yet, so any refusal other than a missing mailbox is reported
    // as a failure to reach the mailbox.
    return answer.reason === 'no-such-mailbox' ? answer : { ...answer, reason: 'unreachable' }
  }

  #rememberChallenge(mailbox: DeviceAddress, challenge: Challenge): KnownChallenge {
    const known = { kind: 'challenge', challenge, receivedAtMs: nowMs() } as const
    this.#challenges.set(mailbox, known)

    return known
  }

  /** Does the proof of work for the content with this hash. */
  async #solve(mailbox: DeviceAddress, challenge: Challenge, digest: Uint8Array) {
    const { hash } = this.#host.suite

    // Each hash includes the one before it. Together they tie the work to this edge and network,
    // this mailbox and this content, so that it cannot be reused for anything else.
    const audience = await hashAudience(hash, this.#edge.url.origin, this.#host.self.network)
    const resource = await mailResource(hash, audience, ownerOf(mailbox))
    const binding = await proofOfWorkBinding(hash, resource, digest)

    return solveChallenge(challenge, binding, { signal: this.#closing.signal })
  }

  // ---- prekeys and devices ----------------------------------------------------------------------

  /**
   * Fetches a bundle, which may use up one of the peer's one-time prekeys. The request is repeated
   * with a proof of work if the mailbox wants one.
   */
  async drawPrekeys(mailbox: DeviceAddress, { isReceipt = false } = {}): Promise<PrekeysAnswer> {
    const { suite, report } = this.#host
    const receipt = isReceipt ? '1' : undefined
    let answer = await this.getPrekeys(mailbox, toQuery({ receipt }))

    if (answer.kind === 'prekeys' && answer.proofOfWorkNeeded) {
      const digest = await envelopeHash(suite.hash, PREKEY_PROOF_CONTENT)
      const solving = this.#solve(mailbox, answer.challenge, digest)
      const proofOfWork = await solving.catch(report.failure('computing a proof of work'))
      if (proofOfWork === undefined) {
        return UNREACHABLE
      }

      const solution = `${toBase64url(answer.challenge.bytes)}.${toBase64url(proofOfWork)}`
      answer = await this.getPrekeys(mailbox, toQuery({ receipt, proofOfWork: solution }))
    }

    // The challenge that comes with the prekeys saves asking for one before the put.
    if (answer.kind === 'prekeys') {
      this.#rememberChallenge(mailbox, answer.challenge)
    }

    return answer
  }

  /** Makes one request for a bundle and a challenge, or for the challenge alone. */
  async getPrekeys(mailbox: DeviceAddress, query: string): Promise<PrekeysAnswer> {
    const path = this.#pathTo(mailbox, `prekeys${query}`)
    const { isSuccess, body, code, retryAfterMs } = await this.request(path)

    const challengeBytes = readBase64url(body.challenge)
    const challenge = challengeBytes && readChallenge(challengeBytes)
    if (isSuccess && challenge !== undefined) {
      const proofOfWorkNeeded = body.proofOfWorkNeeded === true
      return { kind: 'prekeys', bundle: readBase64url(body.bundle), challenge, proofOfWorkNeeded }
    }

    const reason = code === 'no-such-mailbox' || code === 'quota' ? code : 'unreachable'
    return { kind: 'refused', reason, retryAfterMs }
  }

  /** Resolves to undefined if the edge does not answer. Also remembers which device is first. */
  async getDevices(peer: PeerId): Promise<DeviceList | undefined> {
    const { body } = await this.request(mailboxPath(peer, 'devices'))
    if (!Array.isArray(body.devices)) {
      return undefined
    }

    const devices = [...new Set(readStrings(body.devices))].filter(isPeerId) as PeerId[]
    const firstDevice = devices.find((id) => id === body.first)
    this.#firstDevices.set(peer, firstDevice)

    return {
      devices: devices.slice(0, MAIL_DEVICES_MAX),
      version: readOpaqueToken(body.version),
      mailboxTags: Array.isArray(body.mailboxTags) ? body.mailboxTags.map(readOpaqueToken) : [],
      unreadable: readStrings(body.unreadable).slice(-MAIL_UNREADABLE_IDS_MAX),
      hasRemovals: Boolean(body.hasRemovals),
      lacksMail: Boolean(body.lacksMail),
    }
  }

  // ---- HTTP -------------------------------------------------------------------------------------

  /** Leaves out a device that we know to be the first, which saves the edge a lookup. */
  #pathTo(mailbox: DeviceAddress, path: string): string {
    // For an address without a device, `splitAddress` returns the peer's id in its place.
    const { peer, device } = splitAddress(mailbox)
    const namesDevice = device !== peer
    const needsDeviceId = namesDevice && device !== this.#firstDevices.get(peer)

    return mailboxPath(peer, path, needsDeviceId ? device : undefined)
  }

  /** Rejects only if `onUserDenied` throws, which must not pass for an outage. */
  async request(path: string, request: MailboxRequest = {}): Promise<Answer> {
    let response: Pick<Answer, 'body'> & { readonly status: number }
    try {
      response = await this.#fetchJson(path, request)
    } catch (cause) {
      if (hasErrorCode(cause, 'not-allowed')) {
        this.#onUserDenied(cause)
      }

      const failure = { code: undefined, retryAfterMs: 0, problem: (cause as Error).message, cause }
      return { status: undefined, isSuccess: false, body: {}, ...failure }
    }

    const { status, body } = response
    const { code, message = 'no reason given', retryAfterMs } = parseEdgeError(body)

    // The operator's filters have codes such as `origin-denied` and `country-denied`.
    if (isDenial(code) || code?.endsWith('-denied')) {
      this.#onUserDenied(refusalError('not-allowed', message))
    }

    const problem = `${this.#edge.url.origin} answered with status ${status}: ${message}`
    return { status, isSuccess: status < 300, body, code, retryAfterMs, problem }
  }

  /** We report a response that breaks off or is invalid. The edge's `problem` shows the rest. */
  async #fetchJson(path: string, { bytesMax = RESPONSE_BYTES_MAX, ...init }: MailboxRequest) {
    const signal = AbortSignal.any([this.#closing.signal, this.#inFlight.signal])
    const response = await this.#edge.fetch(path, { ...init, signal })

    const body = await this.#readBody(response, bytesMax).catch((error) => {
      signal.throwIfAborted()
      this.#host.report.failure("reading a mailbox's response")(error)
      throw error
    })

    return { status: response.status, body }
  }

  async #readBody({ status, body }: Response, bytesMax: number): Promise<Answer['body']> {
    const answered = `${this.#edge.url.origin} answered with status ${status}`

    const bytes = await readStream(body, bytesMax)
    if (bytes === undefined) {
      throw new Error(`${answered} and more than ${bytesMax} bytes`)
    }

    // A captive portal, a proxy or Cloudflare itself may respond with HTML.
    const text = new TextDecoder().decode(bytes)
    try {
      return text === '' ? {} : (JSON.parse(text) ?? {})
    } catch (cause) {
      const quotaProblem = findQuotaProblemInResponse(status, text)
      if (quotaProblem !== undefined) {
        return { error: { code: 'quota', message: quotaProblem } }
      }

      throw new Error(`${answered}, but not with JSON`, { cause })
    }
  }
}

/** Without `device`, the request goes to the mailbox of the peer's first device. */
export function mailboxPath(peer: PeerId, path: string, device?: string): string {
  const peerPath = `v1/mailboxes/${peer}/${path}`
  if (device === undefined) {
    return peerPath
  }

  const separator = path.includes('?') ? '&' : '?'
  return `${peerPath}${separator}device=${device}`
}

/** Returns a short value from a response, if it is safe to store and to send back in a URL. */
export function readOpaqueToken(value: unknown): string | undefined {
  return typeof value === 'string' && /^[\w-]{1,64}$/.test(value) ? value : undefined
}

function ownerOf(mailbox: DeviceAddress): Uint8Array {
  return parsePeerId(splitAddress(mailbox).peer)
}

/** The edge echoes the ids of the envelopes that it has stored, from the start of the batch. */
function countStored(puts: readonly HashedPut[], echoed: readonly { id?: unknown }[]): number {
  const firstMissing = puts.findIndex(
    ({ digest }, index) => echoed[index]?.id !== toBase64url(toEnvelopeId(digest)),
  )

  return firstMissing < 0 ? puts.length : firstMissing
}

function readStrings(value: unknown): string[] {
  return Array.isArray(value) ? value.filter((item) => typeof item === 'string') : []
}

function readBase64url(value: unknown): Uint8Array | undefined {
  return typeof value === 'string' ? fromBase64url(value) : undefined
}

function toRefusalReason(status: number, code: string | undefined): PutRefusal['reason'] {
  // Our puts are well-formed, so `malformed` means that the request did not arrive intact.
  if (code === 'malformed' || code === 'internal') {
    return 'failed'
  }

  if (code === 'devices-changed' || MAIL_REFUSALS.includes(code as MailRefusal)) {
    return code as PutRefusal['reason']
  }

  return status === 401 || status === 403 ? 'denied' : 'failed'
}

/** Returns the fields that are set, after a `?` unless there are none. */
function toQuery(fields: Readonly<Record<string, string | undefined>>): string {
  const pairs = Object.entries(fields).filter((pair): pair is [string, string] => !!pair[1])
  return pairs.length > 0 ? `?${new URLSearchParams(pairs)}` : ''
}
