// Makes the HTTP requests to other peers' mailboxes at one edge. Network failures are returned as
// values rather than thrown, because callers retry a failed request instead of reporting an error.
//
// Each of a peer's devices has a mailbox. To store an encrypted message (an *envelope*) there, a
// sender must either know the mailbox's *access key*, or answer the edge's challenge with a proof
// of work. For its first message it also fetches the device's public *prekeys*.

import { type Challenge, readChallenge } from '../../protocol/core/admission/challenge.ts'
import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { isPeerId, type PeerId } from '../../protocol/core/identity/peer-id.ts'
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
import { parseEdgeError } from '../core/internals.ts'
import { type Answer, type MailboxHttp, mailboxPath, readOpaqueToken } from './mailbox-http.ts'

/** A put request, and the hash of its envelope. */
export type HashedPut = PutRequest & { readonly digest: Uint8Array }

export type PutAnswer =
  /**
   * The first `count` envelopes were stored, and the others have no outcome yet. The mailbox will
   * delete the very first one at `firstExpiresAtMs`.
   */
  | { readonly kind: 'stored'; readonly count: number; readonly firstExpiresAtMs: number }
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

export class MailboxApi {
  readonly #http: MailboxHttp
  /**
   * A request that names no device goes to the peer's *first* device. This says which one that is,
   * according to the last list that we have fetched.
   */
  readonly #firstDevices = new BoundedMap<PeerId, PeerId | undefined>(MAIL_PEERS_MAX)

  constructor(http: MailboxHttp) {
    this.#http = http
  }

  get origin(): string {
    return this.#http.origin
  }

  /**
   * Puts envelopes into a mailbox. A refusal applies to the first of them. With `listVersion`, the
   * edge refuses the request if the recipient's list of devices no longer has that version.
   */
  async put(
    mailbox: DeviceAddress,
    puts: readonly HashedPut[],
    listVersion?: string,
  ): Promise<PutAnswer> {
    const body = encodePutBatch(puts)
    const path = listVersion === undefined ? 'messages' : `messages?listVersion=${listVersion}`

    // The request carries no credential (pass), so that it does not identify its sender. It has no
    // content type either, so that browsers skip the CORS preflight.
    const init = { method: 'POST', body, withPass: false }
    const answer = await this.#http.request(this.#pathTo(mailbox, path), init)

    const isSuccess = answer !== undefined && answer.status < 300
    const stored = isSuccess && Array.isArray(answer.body.stored) ? answer.body.stored : []

    const count = countStored(puts, stored)
    if (count > 0) {
      // If the edge names no time, we assume that it will not delete the envelope early.
      const { expiresAt } = stored[0]
      const firstExpiresAtMs = Number.isSafeInteger(expiresAt) ? expiresAt : Infinity

      return { kind: 'stored', count, firstExpiresAtMs }
    }

    // A success that echoes no id cannot have come from the mailbox.
    if (answer === undefined || isSuccess) {
      return { kind: 'refused', reason: 'unreachable', retryAfterMs: 0 }
    }

    const { code, message = 'no reason given', retryAfterMs } = parseEdgeError(answer.body)
    const reason = toRefusalReason(answer.status, code)
    if (reason === 'bad-access') {
      // Another device may have become the first, so the next attempt must name its device.
      this.#firstDevices.delete(splitAddress(mailbox).peer)
    }

    const problem = `${this.origin} answered with status ${answer.status}: ${message}`
    return { kind: 'refused', reason, retryAfterMs, problem }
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
    const answer = await this.#http.request(this.#pathTo(mailbox, `prekeys${query}`))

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

  /** Resolves to undefined if the edge does not answer. Also remembers which device is first. */
  async getDevices(peer: PeerId): Promise<DeviceList | undefined> {
    const answer = await this.#http.request(mailboxPath(peer, 'devices'))
    if (answer === undefined || !Array.isArray(answer.body.devices)) {
      return undefined
    }

    const devices = [...new Set(readStrings(answer.body.devices))].filter(isPeerId) as PeerId[]
    const firstDevice = devices.find((id) => id === answer.body.first)
    this.#firstDevices.set(peer, firstDevice)

    return toDeviceList(devices, answer.body)
  }

  /** Leaves out a device that we know to be the first, which saves the edge a lookup. */
  #pathTo(mailbox: DeviceAddress, path: string): string {
    // For an address without a device, `splitAddress` returns the peer's id in its place.
    const { peer, device } = splitAddress(mailbox)
    const namesDevice = device !== peer
    const needsDeviceId = namesDevice && device !== this.#firstDevices.get(peer)

    return mailboxPath(peer, path, needsDeviceId ? device : undefined)
  }
}

/** The edge echoes the ids of the envelopes that it has stored, from the start of the batch. */
function countStored(puts: readonly HashedPut[], echoed: readonly { id?: unknown }[]): number {
  const firstMissing = puts.findIndex(
    ({ digest }, index) => echoed[index]?.id !== toBase64url(toEnvelopeId(digest)),
  )

  return firstMissing < 0 ? puts.length : firstMissing
}

/** Checks and limits the fields of the edge's answer. `DeviceList` documents what they mean. */
function toDeviceList(devices: readonly PeerId[], body: Answer['body']): DeviceList {
  return {
    devices: devices.slice(0, MAIL_DEVICES_MAX),
    version: readOpaqueToken(body.version),
    mailboxTags: Array.isArray(body.mailboxTags) ? body.mailboxTags.map(readOpaqueToken) : [],
    unreadable: readStrings(body.unreadable).slice(-MAIL_UNREADABLE_IDS_MAX),
    hasRemovals: Boolean(body.hasRemovals),
  }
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
