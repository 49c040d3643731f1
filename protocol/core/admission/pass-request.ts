// The request that a client signs to get a pass. pass-issuer.ts verifies it. The layout depends on
// the kind of identity, and the numbers are lengths in bytes.
//
//   persistent  challenge 32 ‖ proof of work 64 ‖ public key 1985 ‖ signature 3309 = 5390 bytes
//   ephemeral   challenge 32 ‖ proof of work 64 ‖ preimage 65 ‖ compact signature 64 = 225 bytes
//   signature   of challenge 32 ‖ audience 32 ‖ socket, in the context "waypost/1 pass"
//
// An ephemeral identity signs with Ed25519, which spares a new visitor a slow ML-DSA signature
// before its socket can open. It sends the preimage of its peer id, which contains that Ed25519
// key.
//
// The request is sent either as the body of POST /v1/passes, or instead of a pass in a room's
// upgrade request. In an upgrade request, `socket` names the room and the session, so the request
// cannot be replayed elsewhere. In a POST body, `socket` is empty.
//
// The audience is signed so that a malicious edge cannot forward another edge's challenge to its
// own clients and use their signatures there.

import { concat, utf8, Writer } from '../base/formats/bytes.ts'
import { AUDIENCE_LABEL, CONTEXTS } from '../crypto/contexts.ts'
import { isEphemeral } from '../crypto/identity-keys.ts'
import type { Hash, IdentityKey } from '../crypto/suite.ts'
import type { Challenge } from './challenge.ts'
import { CHALLENGE_BYTES, CLIENT_SCOPE, PROOF_OF_WORK_PUZZLES } from './limits.ts'

/** The socket binding of a request that does not open a socket. */
export const NO_SOCKET = /* @__PURE__ */ new Uint8Array()

/** The response to a request that had a pass request in place of its pass may have one of these. */
export const PASS_HEADERS = { pass: 'Waypost-Pass', challenge: 'Waypost-Challenge' } as const

/** Returns the part of a request that binds it to the socket of one room. */
export function roomSocketBinding(room: string, session: Uint8Array): Uint8Array {
  return concat([session, utf8(room)])
}

/**
 * Creates a challenge from the current time and random bytes, so that a new client can sign a
 * request without first fetching a challenge. The edge accepts such a challenge for a minute, and
 * only while no proof of work is required from the client's address.
 */
export function makeClientChallenge(
  nowMs: number,
  random: (length: number) => Uint8Array,
): Challenge {
  const timeS = Math.floor(nowMs / 1_000)
  const writer = new Writer(CHALLENGE_BYTES)
    .u32(timeS)
    .u8(CLIENT_SCOPE)
    .u8(0) // bits of work
    .u8(PROOF_OF_WORK_PUZZLES)
    .u8(0) // reserved

  const bytes = writer.bytes(random(CHALLENGE_BYTES - writer.length)).done()
  return { bytes, timeMs: timeS * 1_000, scope: CLIENT_SCOPE, bits: 0 }
}

/**
 * Signs and encodes a pass request. `proofOfWork` may be a promise: the signature does not cover
 * the proof, so the proof can be solved while the request is being signed.
 */
export async function encodePassRequest(
  challenge: Challenge,
  audience: Uint8Array,
  proofOfWork: Uint8Array | Promise<Uint8Array>,
  key: IdentityKey,
  socket: Uint8Array = NO_SOCKET,
): Promise<Uint8Array<ArrayBuffer>> {
  const signed = concat([challenge.bytes, audience, socket])
  const isCompact = isEphemeral(key.preimage)
  const [signature, proof] = await Promise.all([
    isCompact ? key.signCompact(CONTEXTS.pass, signed) : key.sign(CONTEXTS.pass, signed),
    proofOfWork,
  ])

  const signer = isCompact ? key.preimage : key.publicKey
  return concat([challenge.bytes, proof, signer, signature])
}

/**
 * Returns the hash of `label ‖ length 2 ‖ origin ‖ length 2 ‖ network`, which identifies the edge
 * and the network that a pass is for.
 */
export function hashAudience(hash: Hash, origin: string, network: string): Promise<Uint8Array> {
  const writer = new Writer(256).bytes(AUDIENCE_LABEL)

  for (const text of [origin, network]) {
    const bytes = utf8(text)
    writer.u16(bytes.length).bytes(bytes)
  }

  return hash.sha256(writer.done())
}
