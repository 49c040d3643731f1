// The client's request for a pass. pass-issuer.ts decides on it.
//
//   challenge 32 ‖ proof of work 64 ‖ public key 1952 ‖ signature 3309 = 5357 bytes, exactly
//   signature: of challenge 32 ‖ audience 32 ‖ socket, in the context "waypost/1 pass"
//
// The request is the body of POST /v1/passes, or stands in the upgrade request of a room's socket where a pass would. There
// `socket` names the room and the session, so that the bytes are worthless for any other. In a body it is empty.
// The audience is signed so that an edge which passes another's challenge on to its own visitors gets signatures that are of no use
// at the other.

import { utf8, Writer } from '../base/bytes.ts'
import { CONTEXTS } from '../crypto/contexts.ts'
import { concat, type SigningKey } from '../crypto/suite.ts'
import { type Challenge, CHALLENGE_BYTES, SCOPE } from './challenge.ts'
import { PROOF_OF_WORK_PUZZLES } from './limits.ts'

/** For requests that open no socket. */
export const NO_SOCKET = /* @__PURE__ */ new Uint8Array()

/** Returns the part of a request that binds it to the socket of one room. */
export function socketOfRoom(room: string, session: Uint8Array): Uint8Array {
  return concat([session, utf8(room)])
}

/**
 * Returns the challenge of a client that has none from the edge: the time and random bytes. So a first visitor can sign a request for a
 * pass at once. The edge accepts it for a minute, and only while it asks this address for no work.
 */
export function makeClientChallenge(nowMs: number, random: (length: number) => Uint8Array): Challenge {
  const timeS = Math.floor(nowMs / 1_000)
  const writer = new Writer(CHALLENGE_BYTES).u32(timeS).u8(SCOPE.client).u8(0).u8(PROOF_OF_WORK_PUZZLES).u8(0)
  const bytes = writer.bytes(random(CHALLENGE_BYTES - 8)).done()
  return { bytes, timeMs: timeS * 1_000, scope: SCOPE.client, bits: 0 }
}

/** The proof of work may still be in the making, because it is not signed. */
export async function encodePassRequest(
  challenge: Challenge,
  audience: Uint8Array,
  proofOfWork: Uint8Array | Promise<Uint8Array>,
  key: SigningKey,
  socket: Uint8Array = NO_SOCKET,
): Promise<Uint8Array<ArrayBuffer>> {
  const [signature, made] = await Promise.all([
    key.sign(CONTEXTS.pass, concat([challenge.bytes, audience, socket])),
    proofOfWork,
  ])
  return concat([challenge.bytes, made, key.publicKey, signature])
}
