// What the members of a room with a password derive from it. `passwordKey` is the result of
// stretching the password, and is specific to the room.

import { toBase64url } from '../../../base/encoding.ts'
import { type EndpointCredentials, membershipBytes } from '../credentials.ts'
import { label, mac } from './schedule.ts'

const PASSWORD_LABEL = label('password proof')
const LINK_LABEL = label('link proof')
const AUDIENCE_LABEL = label('audience')
const TAG_BYTES = 16

/** Proves that a member knows the password. The member presents it when it joins. */
export function passwordProof(passwordKey: Uint8Array, member: EndpointCredentials): Uint8Array {
  return mac(passwordKey, PASSWORD_LABEL, membershipBytes(member))
}

/**
 * Proves the password to one member, and is sent when a link to that member opens. Unlike
 * `passwordProof`, it covers the receiver's random nonce, so it cannot have been recorded before
 * the receiver joined.
 */
export function linkProof(
  passwordKey: Uint8Array,
  from: EndpointCredentials,
  to: EndpointCredentials,
): Uint8Array {
  return mac(passwordKey, LINK_LABEL, membershipBytes(from), membershipBytes(to))
}

/**
 * Derives the tag that stands for the password in the room's address. The edge sees it, but can
 * compute neither the key nor a proof from it.
 */
export function roomPasswordTag(passwordKey: Uint8Array): string {
  return toBase64url(mac(passwordKey, AUDIENCE_LABEL).subarray(0, TAG_BYTES))
}
