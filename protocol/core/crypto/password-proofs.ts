// What a member derives from the key of a room's password (room-password.ts): a *tag* for the
// room's address, and a *proof* for the other members. Both are synchronous, so that checking a
// proof cannot reorder a room's events.

import { hmac } from '@noble/hashes/hmac.js'
import { sha256 } from '@noble/hashes/sha2.js'
import { concat, utf8 } from '../base/formats/bytes.ts'
import { toBase64url } from '../base/formats/encoding.ts'
import type { EndpointIds } from '../identity/credentials.ts'

export const PROOF_BYTES = 32
const TAG_BYTES = 16

const PROOF_LABEL = utf8('waypost/1 room password proof')
const TAG_LABEL = utf8('waypost/1 room password tag')

/** The edge sees the tag, but can compute neither the key nor a proof from it. */
export function passwordTag(key: Uint8Array): string {
  return toBase64url(hmac(sha256, key, TAG_LABEL).subarray(0, TAG_BYTES))
}

/** Returns the proof for a member's credentials, which then follows them. */
export function prove(key: Uint8Array, { peer, session }: EndpointIds, credentials: Uint8Array) {
  return hmac(sha256, key, concat([PROOF_LABEL, peer, session, credentials]))
}
