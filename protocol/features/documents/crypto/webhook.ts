// The request with which the edge tells the application's server that a room's document has
// changed. ../webhook-schedule.ts decides when it is sent.
//
// It is a POST with a `DocumentChange` as JSON. Its header `Waypost-Signature` is `TIME.MAC`: the
// time in milliseconds, and the HMAC-SHA-256 of `TIME.BODY` in base64url. The key is derived from
// TOKEN_SECRET, so that no signature can pass for a token or for the server's credential.

import { concat, utf8 } from '../../../core/base/formats/bytes.ts'
import { fromBase64url, toBase64url } from '../../../core/base/formats/encoding.ts'
import { MINUTE_MS } from '../../../core/base/units.ts'
import type { Subtle, SubtleKey } from '../../../core/crypto/subtle-crypto.ts'

/** What the listener of `backend.onDocumentChange()` learns. It never includes content. */
export interface DocumentChange {
  /** The room whose document has changed. */
  readonly room: string
  /** The room's network. Pass it to `createBackend` if you have more than one. */
  readonly network: string
  /**
   * True if your server has made all of these changes itself. A listener that edits the document
   * must stop here, or it would keep causing calls.
   */
  readonly isByServer: boolean
  /** True if your server has deleted the document, so that reading it would fail. */
  readonly isDeleted: boolean
  /** The feeds in which posts were added, edited or deleted, if any. It has up to 32 names. */
  readonly feeds?: readonly string[]
  /** Set if more feeds have changed than `feeds` can name. */
  readonly hasMoreFeeds?: boolean
}

export const SIGNATURE_HEADER = 'Waypost-Signature'

/** A signature is accepted this long before and after its time, to allow for wrong clocks. */
const SIGNATURE_LIFETIME_MS = 2 * MINUTE_MS
const SIGNATURE = /^(\d{1,15})\.([\w-]{43})$/
const KEY_LABEL = 'waypost/1 document webhook'
const HMAC = { name: 'HMAC', hash: 'SHA-256' }

interface WebhookRequest {
  /** The TOKEN_SECRET. */
  readonly secret: string
  readonly body: Uint8Array
  readonly nowMs: number
}

/** Resolves to the value of `SIGNATURE_HEADER`. */
export async function signWebhook(
  subtle: Subtle,
  { secret, body, nowMs }: WebhookRequest,
): Promise<string> {
  const key = await deriveKey(subtle, secret)
  const mac = await subtle.sign('HMAC', key, signedBytes(`${nowMs}`, body))

  return `${nowMs}.${toBase64url(new Uint8Array(mac))}`
}

export async function verifyWebhook(
  subtle: Subtle,
  { secret, body, nowMs }: WebhookRequest,
  signature: string,
): Promise<'valid' | 'forged' | 'outdated'> {
  const [, time, encodedMac = ''] = SIGNATURE.exec(signature) ?? []
  const mac = fromBase64url(encodedMac)
  if (time === undefined || mac === undefined) {
    return 'forged'
  }

  const key = await deriveKey(subtle, secret)
  if (!(await subtle.verify('HMAC', key, mac, signedBytes(time, body)))) {
    return 'forged'
  }

  return Math.abs(nowMs - Number(time)) <= SIGNATURE_LIFETIME_MS ? 'valid' : 'outdated'
}

function signedBytes(time: string, body: Uint8Array): Uint8Array {
  return concat([utf8(`${time}.`), body])
}

async function deriveKey(subtle: Subtle, secret: string): Promise<SubtleKey> {
  const secretKey = await subtle.importKey('raw', utf8(secret), HMAC, false, ['sign'])
  const derived = await subtle.sign('HMAC', secretKey, utf8(KEY_LABEL))

  return subtle.importKey('raw', new Uint8Array(derived), HMAC, false, ['sign', 'verify'])
}
