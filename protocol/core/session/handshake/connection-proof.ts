// Proves that a handshake message comes from the client with a particular connection id.
//
// The handshake itself proves only a peer id, which all devices of a user share, including those
// that have been removed. Access is therefore granted to a connection id. In a room, the edge
// vouches for that id. On a path without the edge, each side appends a proof to its first message:
//
//   M1 or M2 ‖ public connection key 32 ‖ signature 64
//
// The connection id is a hash of that key (identity/keys.ts). M1 and M2 carry the key agreement, so
// someone who replays a signed one cannot learn the link's keys, and later messages need no proof.
// The signature need not name the recipient, because the keys are bound to both connection ids.

import { concat, equalBytes, utf8 } from '../../base/bytes.ts'
import type { Ed25519Key } from '../../crypto/ed25519.ts'
import { SIZES } from '../../crypto/suite.ts'
import { type SessionSuite, sessionIdOfKey } from '../../identity/keys.ts'
import { isMessage } from './layout.ts'

const CONTEXT = /* @__PURE__ */ utf8('waypost/1 connection proof')
const PUBLIC_KEY_BYTES = 32
const PROOF_BYTES = PUBLIC_KEY_BYTES + SIZES.compactSignature

/** A client's peer id and connection id, as bytes. */
export interface ClaimedSender {
  readonly peer: Uint8Array
  readonly session: Uint8Array
}

/** Returns true for a bare M1 or M2. */
export function needsProof(bytes: Uint8Array): boolean {
  return isMessage('m1', bytes) || isMessage('m2', bytes)
}

/** Returns true for an M1 or M2 that is followed by a proof, which may be invalid. */
export function hasProof(bytes: Uint8Array): boolean {
  return needsProof(bytes.subarray(0, -PROOF_BYTES))
}

export async function appendProof(message: Uint8Array, key: Ed25519Key): Promise<Uint8Array> {
  const signature = await key.sign(concat([CONTEXT, message]))
  return concat([message, key.publicKey, signature])
}

/** Resolves to the message without its proof, or to undefined unless this sender has signed it. */
export async function verifyProof(
  { hash, ed25519 }: SessionSuite,
  sender: ClaimedSender,
  bytes: Uint8Array,
): Promise<Uint8Array | undefined> {
  // These are copies, because the caller may reuse its buffer while we wait.
  const message = Uint8Array.from(bytes.subarray(0, -PROOF_BYTES))
  const publicKey = Uint8Array.from(bytes.subarray(-PROOF_BYTES, -SIZES.compactSignature))
  const signature = Uint8Array.from(bytes.subarray(-SIZES.compactSignature))

  const session = await sessionIdOfKey(hash, sender.peer, publicKey)
  if (!equalBytes(session, sender.session)) {
    return undefined
  }

  const signed = concat([CONTEXT, message])
  const isValid = await ed25519.verify(publicKey, signature, signed).catch(() => false)
  return isValid ? message : undefined
}
