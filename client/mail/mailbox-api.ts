// Makes the HTTP requests to the mailboxes at one edge. Requests to other peers' mailboxes return
// network failures as values rather than throwing, because callers retry a failed request instead
// of reporting an error.
//
// Each of a peer's devices has a mailbox. A request names its device in `?device=`, and one that
// names none goes to the peer's first device.
//
// To store an encrypted message (an *envelope*), a sender must either know the mailbox's *access
// key*, or answer the edge's challenge with a proof of work. For its first message it also fetches
// the device's public prekeys.

import { type DeviceCredentials, deviceHeaders } from '../../protocol/core/access/device-key.ts'
import { type Challenge, readChallenge } from '../../protocol/core/admission/challenge.ts'
import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import { readStream } from '../../protocol/core/base/read-stream.ts'
import { KIB, MIB } from '../../protocol/core/base/units.ts'
import { isPeerId, type PeerId } from '../../protocol/core/identity/peer-id.ts'
import { isDenial } from '../../protocol/core/wire/frame-registry.ts'
import { toEnvelopeId } from '../../protocol/mail/crypto/put-proof.ts'
import { type DeviceAddress, splitAddress } from '../../protocol/mail/device-address.ts'
import {
  MAIL_DEVICES_MAX,
  MAIL_PEERS_MAX,
  MAIL_UNREADABLE_IDS_MAX,
} from '../../protocol/mail/limits.ts'
import type { DeviceList } from '../../protocol/mail/mailbox/devices.ts'
import {
  encodePutBatch,
  MAIL_REFUSALS,
  type MailRefusal,
  type PutRequest,
} from '../../protocol/mail/put-request.ts'
import { type EdgeAccess, type EdgeRequest, refusalError } from '../core/index.ts'
import { parseEdgeError } from '../core/internals.ts'

/**
 * Maximum size of an HTTP response. The largest valid one, a prekey bundle, is 11 KiB. A larger
 * response is treated as a failed request.
 */
const MAIL_RESPONSE_BYTES_MAX = 64 * KIB
/** A page of a mailbox's contents has up to 1 MiB of envelopes, which base64url makes larger. */
const PAGE_BYTES_MAX = 2 * MIB
/** Even the largest mailbox has fewer pages than this. */
const SCAN_PAGES_MAX = 4_096

/** A put request, and the hash of its envelope. */
export type HashedPut = PutRequest & { readonly digest: Uint8Array }

export type PutAnswer =
  /** The first `count` envelopes were stored. The others have no outcome yet. */
  | { readonly kind: 'stored'; readonly count: number; readonly firstExpiresAtMs: number }
  | PutRefusal

export interface PutRefusal {
  readonly kind: 'refused'
  readonly reason: MailRefusal | 'devices-changed' | 'unreachable'
  readonly retryAfterMs: number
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

interface MailboxRequest extends EdgeRequest {
  /** True for a request to this device's own mailbox. */
  readonly isOwn?: boolean
  readonly bytesMax?: number
}

interface Answer {
  readonly status: number
  readonly body: Readonly<Record<string, unknown>>
}

export class MailboxApi {
  readonly #edge: EdgeAccess
  readonly #onUserDenied: (error: WaypostError) => void
  readonly #ownDevice: DeviceCredentials
  readonly #closing = new AbortController()
  /** Each peer's first device. Requests for it omit its id, which saves the edge a lookup. */
  readonly #firstDevices = new BoundedMap<PeerId, PeerId | undefined>(MAIL_PEERS_MAX)
  /** Aborts only the requests that are in flight now, whereas `#closing` also aborts later ones. */
  #inFlight = new AbortController()

  /** `onUserDenied` is called when the edge or the application's `token()` refuses the user. */
  constructor(
    edge: EdgeAccess,
    onUserDenied: (error: WaypostError) => void,
    ownDevice: DeviceCredentials,
  ) {
    this.#ownDevice = ownDevice
    this.#onUserDenied = onUserDenied
    this.#edge = edge
  }

  get origin(): string {
    return this.#edge.url.origin
  }

  /** Aborts the requests in flight, so that they can be retried at another edge. */
  abort(): void {
    this.#inFlight.abort()
    this.#inFlight = new AbortController()
  }

  close(): void {
    this.#closing.abort()
  }

  /**
   * Puts envelopes into a mailbox. The request does not identify its sender, and has no content
   * type so that browsers skip the CORS preflight. The response must echo each envelope's id, which
   * shows that it came from a server that received the envelope. A refusal applies to the first
   * envelope. With `listVersion`, the edge refuses the request if the recipient's list of devices
   * no longer has that version.
   */
  async put(
    mailbox: DeviceAddress,
    puts: readonly HashedPut[],
    listVersion?: string,
  ): Promise<PutAnswer> {
    const body = encodePutBatch(puts)
    const path = listVersion === undefined ? 'messages' : `messages?listVersion=${listVersion}`
    const answer = await this.#request(mailbox, path, {
      method: 'POST',
      body,
      withPass: false,
    })

    // The edge lists the envelopes that it has stored, from the start of the batch.
    const isSuccess = answer !== undefined && answer.status < 300
    const stored = isSuccess && Array.isArray(answer.body.stored) ? answer.body.stored : []
    const firstMissing = puts.findIndex(
      ({ digest }, index) => stored[index]?.id !== toBase64url(toEnvelopeId(digest)),
    )

    const count = firstMissing < 0 ? puts.length : firstMissing
    if (count > 0) {
      const { expiresAt } = stored[0]
      const firstExpiresAtMs = Number.isSafeInteger(expiresAt) ? expiresAt : Infinity

      return { kind: 'stored', count, firstExpiresAtMs }
    }

    // A success that echoes no id cannot have come from the mailbox.
    const reason = isSuccess ? 'unreachable' : readRefusalReason(answer)
    if (reason === 'bad-access') {
      // We may have omitted the device's id although another device has since become the first.
      // Forget which one is first, so that the next attempt includes the id.
      this.#firstDevices.delete(splitAddress(mailbox).peer)
    }

    return { kind: 'refused', reason, retryAfterMs: parseEdgeError(answer?.body).retryAfterMs }
  }

  /**
   * Fetches a prekey bundle and a challenge, or the challenge alone. Fetching a bundle may use up
   * one of the peer's one-time prekeys, and only that can require a proof of work.
   */
  async getPrekeys(
    mailbox: DeviceAddress,
    what: 'bundle' | 'challenge only',
    proofOfWork?: string,
  ): Promise<PrekeysAnswer> {
    const bundleQuery = proofOfWork === undefined ? '' : `?proofOfWork=${proofOfWork}`
    const query = what === 'bundle' ? bundleQuery : '?challenge=only'
    const answer = await this.#request(mailbox, `prekeys${query}`)

    const challengeBytes = readBase64url(answer?.body.challenge)
    const challenge = challengeBytes && readChallenge(challengeBytes)
    if (answer !== undefined && answer.status < 300 && challenge !== undefined) {
      return {
        kind: 'prekeys',
        bundle: readBase64url(answer.body.bundle),
        challenge,
        proofOfWorkNeeded: answer.body.proofOfWorkNeeded === true,
      }
    }

    const { code, retryAfterMs } = parseEdgeError(answer?.body)
    const reason = code === 'no-such-mailbox' || code === 'quota' ? code : 'unreachable'
    return { kind: 'refused', reason, retryAfterMs }
  }

  /** Returns undefined if the edge does not answer. */
  async getDevices(peer: PeerId): Promise<DeviceList | undefined> {
    const answer = await this.#request(peer, 'devices')
    const { devices, first, unreadable, version, mailboxTags, isMailOnly, hasRemovals } =
      answer?.body ?? {}
    if (!Array.isArray(devices)) {
      return undefined
    }

    const deviceIds = [...new Set<unknown>(devices)].filter(
      (id): id is PeerId => typeof id === 'string' && isPeerId(id),
    )
    const firstDevice = deviceIds.find((id) => id === first)
    this.#firstDevices.set(peer, firstDevice)

    const unreadableIds = Array.isArray(unreadable)
      ? unreadable.slice(-MAIL_UNREADABLE_IDS_MAX)
      : []
    return {
      isMailOnly: Boolean(isMailOnly),
      hasRemovals: Boolean(hasRemovals),
      devices: deviceIds.slice(0, MAIL_DEVICES_MAX),
      unreadable: unreadableIds,
      version: readTag(version),
      mailboxTags: Array.isArray(mailboxTags) ? mailboxTags.map(readTag) : [],
    }
  }

  /**
   * Visits the envelopes of one priority in our own mailbox, without deleting them. Resolves to
   * false if it could not read them all.
   */
  async scan(
    owner: DeviceAddress,
    priority: Priority,
    visit: (envelope: Uint8Array) => Promise<unknown>,
  ): Promise<boolean> {
    let path = 'messages'

    for (let page = 0; page < SCAN_PAGES_MAX; page++) {
      const answer = await this.#request(owner, path, { isOwn: true, bytesMax: PAGE_BYTES_MAX })
      const { messages, cursor, more } = answer?.body ?? {}
      if (!Array.isArray(messages)) {
        // A mailbox that does not exist has nothing that we could have missed.
        return parseEdgeError(answer?.body).code === 'no-such-mailbox'
      }

      for (const message of messages.filter((entry) => entry?.priority === priority)) {
        await visit(fromBase64url(String(message.envelope)) ?? new Uint8Array())
      }

      if (more !== true) {
        return true
      }

      path = `messages?cursor=${readTag(cursor) ?? ''}`
    }

    return false
  }

  /**
   * Lets the senders of these envelopes find out that we could not decrypt them. A failed request
   * is not repeated, because we report their next unreadable envelope too.
   */
  reportUnreadable(owner: DeviceAddress, ids: readonly Uint8Array[]): void {
    const path = `messages/${ids.map(toBase64url).join()}?unreadable=1`
    void this.#request(owner, path, { method: 'DELETE', isOwn: true })
  }

  /** Publishes this client's prekeys, and rejects if that fails. */
  publishPrekeys(owner: DeviceAddress, publication: Uint8Array): Promise<void> {
    const headers = { 'Content-Type': 'application/octet-stream' }
    return this.#uploadToOwnMailbox(owner, 'prekeys', {
      headers,
      body: publication as Uint8Array<ArrayBuffer>,
    })
  }

  /** Sets the access key of this client's mailbox, and rejects if that fails. */
  setAccessKey(owner: DeviceAddress, key: Uint8Array): Promise<void> {
    const headers = { 'Content-Type': 'application/json' }
    const body = JSON.stringify({ keys: [toBase64url(key)], strangers: true })
    return this.#uploadToOwnMailbox(owner, 'access', { headers, body })
  }

  async #uploadToOwnMailbox(
    owner: DeviceAddress,
    path: 'prekeys' | 'access',
    init: EdgeRequest,
  ): Promise<void> {
    const answer = await this.#request(owner, path, { ...init, method: 'PUT', isOwn: true })
    const what = path === 'access' ? 'access keys' : path
    const failure = `could not publish the ${what}: ${this.origin}`

    if (answer === undefined) {
      throw new Error(`${failure} did not answer`)
    }

    if (answer.status >= 300) {
      const reason = parseEdgeError(answer.body).message ?? 'no reason given'
      throw new Error(`${failure} answered with status ${answer.status}: ${reason}`)
    }
  }

  /** Returns undefined if the edge does not send a valid response. */
  async #request(
    mailbox: DeviceAddress,
    path: string,
    { isOwn = false, bytesMax = MAIL_RESPONSE_BYTES_MAX, ...init }: MailboxRequest = {},
  ): Promise<Answer | undefined> {
    const signal = AbortSignal.any([this.#closing.signal, this.#inFlight.signal])
    const credentials = isOwn ? this.#ownDevice : undefined
    const url = this.#url(mailbox, path, credentials)
    const headers = { ...init.headers, ...(credentials && deviceHeaders(credentials)) }

    try {
      const response = await this.#edge.fetch(url, { ...init, headers, signal })

      const bytes = await readStream(response.body, bytesMax)
      if (bytes === undefined) {
        return undefined
      }

      const text = new TextDecoder().decode(bytes)

      // This throws if a captive portal responds with HTML.
      const body = text === '' ? {} : ((JSON.parse(text) ?? {}) as Answer['body'])
      const { code, message } = parseEdgeError(body)
      if (isDenial(code) || code?.endsWith('-denied')) {
        this.#onUserDenied(refusalError('not-allowed', String(message)))
      }

      return { status: response.status, body }
    } catch (error) {
      if (error instanceof WaypostError && error.code === 'not-allowed') {
        this.#onUserDenied(error)
      }

      return undefined // Callers retry, and `status().online` shows the outage.
    }
  }

  #url(mailbox: DeviceAddress, path: string, credentials: DeviceCredentials | undefined): string {
    const { peer, device } = splitAddress(mailbox)
    const url = `v1/mailboxes/${peer}/${path}`

    // A request to our own mailbox always names the device, because it carries its credentials.
    const namesNoDevice = device === peer
    const isFirstDevice = device === this.#firstDevices.get(peer)
    if (credentials === undefined && (namesNoDevice || isFirstDevice)) {
      return url
    }

    const separator = path.includes('?') ? '&' : '?'
    return `${url}${separator}device=${credentials?.id ?? device}`
  }
}

function readBase64url(value: unknown): Uint8Array | undefined {
  return typeof value === 'string' ? fromBase64url(value) : undefined
}

/** Returns a short opaque value from a response, if it is safe to store and to send back. */
function readTag(value: unknown): string | undefined {
  return typeof value === 'string' && /^[\w-]{1,64}$/.test(value) ? value : undefined
}

function readRefusalReason(answer: Answer | undefined): PutRefusal['reason'] {
  if (answer === undefined) {
    return 'unreachable'
  }

  const { code } = parseEdgeError(answer.body)
  if (code === 'devices-changed') {
    return code
  }

  if (MAIL_REFUSALS.includes(code as MailRefusal)) {
    return code as MailRefusal
  }

  return answer.status >= 500 || answer.status === 429 ? 'internal' : 'malformed'
}
