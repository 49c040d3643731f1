// The layout of the credentials that a member presents in the roster:
//
//   preimage of the peer id (65) ‖ nonce (16) ‖ password proof (32, only with a password)
//
// The preimage contains the key that verifies the member's frames. The nonce is new for each join,
// so that the edge cannot replay the frames of an earlier membership.

import { concat } from '../../base/bytes.ts'
import { SIZES, type Suite } from '../../crypto/suite.ts'

const NONCE_BYTES = 16
const PROOF_OFFSET = SIZES.idPreimage + NONCE_BYTES

/** An endpoint in a room, with the credentials that it presented when it joined. */
export interface EndpointCredentials {
  readonly peer: Uint8Array
  readonly session: Uint8Array
  readonly credentials: Uint8Array
}

/** Returns credentials without a password proof. */
export function newCredentials(suite: Pick<Suite, 'random'>, preimage: Uint8Array): Uint8Array {
  return concat([preimage, suite.random(NONCE_BYTES)])
}

/**
 * A guest has joined only to reach somebody, for example for a download. It has no presence, holds
 * no room key and is never the host.
 */
export function isGuest({ credentials }: Pick<EndpointCredentials, 'credentials'>): boolean {
  return credentials.length === 0
}

/** Returns the bytes whose hash is the member's peer id. */
export function readPreimage(credentials: Uint8Array): Uint8Array {
  return credentials.subarray(0, SIZES.idPreimage)
}

/** The result is empty if the member joined without a password. */
export function readPasswordProof(credentials: Uint8Array): Uint8Array {
  return credentials.subarray(PROOF_OFFSET)
}

/**
 * Returns the bytes that identify one membership of an endpoint, from its join to its leave. The
 * README calls them `stay`. Both the member hash and the password proof cover them.
 */
export function membershipBytes({ peer, session, credentials }: EndpointCredentials): Uint8Array {
  return concat([peer, session, credentials.subarray(0, PROOF_OFFSET)])
}
