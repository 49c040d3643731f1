// Makes credentials that a TURN server can check by itself ("TURN REST", draft-uberti-behave-turn-rest-00; coturn calls it
// use-auth-secret). The user name has the expiry and a label, and the password is its HMAC-SHA1.

import type { IceServer } from '../../../protocol/core/edge/bootstrap.ts'

const LABEL = 'waypost/1 turn label' // makes labels in the log of a TURN server useless elsewhere
const LABEL_BYTES = 8

/** `subject`: the peer's id. The TURN server does not learn it. */
export async function coturnServer(
  urls: readonly string[],
  secret: string,
  subject: Uint8Array,
  expiresAtMs: number,
): Promise<IceServer> {
  const username = `${Math.floor(expiresAtMs / 1_000)}:${await labelOf(secret, subject)}`
  const mac = await hmac('SHA-1', secret, new TextEncoder().encode(username))
  return { urls, username, credential: btoa(String.fromCharCode(...mac)) }
}

/**
 * Returns a label that is always the same for a peer, so that a server can limit the peer. Without the secret, the label does not identify
 * the peer.
 */
async function labelOf(secret: string, subject: Uint8Array): Promise<string> {
  const label = new TextEncoder().encode(LABEL)
  const bytes = new Uint8Array(label.length + subject.length)
  bytes.set(label)
  bytes.set(subject, label.length)
  const hash = await hmac('SHA-256', secret, bytes)
  return [...hash.subarray(0, LABEL_BYTES)].map((byte) => byte.toString(16).padStart(2, '0')).join('')
}

export async function hmac(
  hash: 'SHA-1' | 'SHA-256',
  secret: string,
  bytes: Uint8Array,
): Promise<Uint8Array> {
  const algorithm = { name: 'HMAC', hash }
  const key = await crypto.subtle.importKey('raw', new TextEncoder().encode(secret), algorithm, false, [
    'sign',
  ])
  return new Uint8Array(await crypto.subtle.sign(algorithm, key, bytes as Uint8Array<ArrayBuffer>))
}
