// What a member derives from the key of a room's password (room-password.ts): a *tag* for the
// room's address, and a *proof* for the other members.

import { utf8 } from '../base/formats/bytes.ts'
import { toBase64url } from '../base/formats/encoding.ts'
import type { EndpointIds } from '../identity/credentials.ts'
import type { Hash } from './suite.ts'

export const PROOF_BYTES = 32
const TAG_BYTES = 16

const PROOF_LABEL = utf8('waypost/1 room password proof')
const TAG_LABEL = utf8('waypost/1 room password tag')

/** The edge sees the tag, but can compute neither the key nor a proof from it. */
export async function passwordTag(hash: Hash, key: Uint8Array): Promise<string> {
  const mac = await hash.hmac(key, TAG_LABEL)
  return toBase64url(mac.subarray(0, TAG_BYTES))
}

/** Returns the proof for a member's credentials, which then follows them. */
export function prove(
  hash: Hash,
  key: Uint8Array,
  { peer, session }: EndpointIds,
  credentials: Uint8Array,
) {
  return hash.hmac(key, PROOF_LABEL, peer, session, credentials)
}
