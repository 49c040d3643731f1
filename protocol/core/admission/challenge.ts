// The challenge that a request for a pass answers. The edge makes it and remembers nothing.
//
//   time 4 ‖ scope 1 ‖ bits 1 ‖ count 1 ‖ 0 ‖ salt 4 ‖ resource tag 4 ‖ HMAC(daily key, these 16 ‖ resource)[0..16)
//
// The time is in seconds. It says which day's key made the MAC, so a challenge of before midnight is good after it. The tag is the beginning
// of the resource. It shows before any hash is computed that a challenge was made for something else.

import { equalBytes, Reader, Writer } from '../base/bytes.ts'
import { equalMacs, type Hash } from '../crypto/suite.ts'
import { type EdgeKeys, type KeyRing, mac, ringOf } from './keys.ts'
import { CHALLENGE_LIFETIME_MS, PROOF_OF_WORK_BITS_MAX, PROOF_OF_WORK_PUZZLES } from './limits.ts'

/** The clocks of one edge's machines differ. A challenge from further in the future is `expired` too. */
const CHALLENGE_EARLY_MS = 30_000
/**
 * A challenge that the client made itself is good for this long before and after its time. Enough for a slow connection and a clock set by
 * hand. Otherwise: `expired`, and the client signs again with a challenge of the edge.
 */
const CLIENT_CHALLENGE_MS = 60_000

export const CHALLENGE_BYTES = 32
export const PROOF_OF_WORK_BYTES = 4 * PROOF_OF_WORK_PUZZLES

/** Purposes of challenges. Numbers are never reused. */
export const SCOPE = {
  pass: 1, // resource: the audience
  mail: 2, // resource: audience and mailbox; the envelope is the spender
  client: 3, // made by the client itself, for a pass. No resource, no MAC
} as const
type Scope = (typeof SCOPE)[keyof typeof SCOPE]

/** The reasons for refusing a client. Each check in this folder returns either the verified value or one of these. */
export const ADMISSION_REFUSALS = [
  'malformed', // not of the layout
  'foreign', // made for another use, origin, network or resource
  'expired', // too old or too new; or this address must work for its next pass
  'forged', // not made with a key of this edge, or changed since
  'spent', // this challenge was answered as often as is allowed
  'wrong-proof-of-work', // the work was not done, or was done for another peer
  'wrong-key', // the key or the pass belongs to another peer
  'wrong-signature', // not made by this key over these bytes
] as const

export type AdmissionRefusal = (typeof ADMISSION_REFUSALS)[number]

const PREFIX_BYTES = 16
const SALT_BYTES = 4
const TAG_BYTES = 4

export interface Challenge {
  readonly bytes: Uint8Array
  readonly timeMs: number
  readonly scope: number
  /** Number of zeros with which the hash of each puzzle must begin. */
  readonly bits: number
}

export interface ChallengeFor {
  readonly scope: Scope
  /** A hash of what the proof of work will be spent on, as far as the edge knows it. 32 bytes. */
  readonly resource: Uint8Array
}

export async function makeChallenge(
  hash: Hash,
  keys: EdgeKeys,
  { scope, resource }: ChallengeFor,
  bits: number,
  nowMs: number,
  random: (length: number) => Uint8Array,
): Promise<Uint8Array> {
  if (!Number.isInteger(bits) || bits < 0 || bits > PROOF_OF_WORK_BITS_MAX)
    throw new RangeError(`a challenge asks for 0 to ${PROOF_OF_WORK_BITS_MAX} bits, not ${bits}`)
  const timeS = Math.floor(nowMs / 1_000)
  const writer = new Writer(CHALLENGE_BYTES).u32(timeS).u8(scope).u8(bits).u8(PROOF_OF_WORK_PUZZLES).u8(0)
  writer.bytes(random(SALT_BYTES)).bytes(resource.subarray(0, TAG_BYTES))
  const prefix = writer.done().slice()
  return writer.bytes(await mac(hash, await keys.challenge(timeS * 1_000), prefix, resource)).done()
}

/** Reads a challenge without checking it. Returns undefined if no edge makes such a challenge. */
export function readChallenge(bytes: Uint8Array): Challenge | undefined {
  if (bytes.length !== CHALLENGE_BYTES) return undefined
  const reader = new Reader(bytes)
  const [timeS, scope, bits, count, zero] = [reader.u32(), reader.u8(), reader.u8(), reader.u8(), reader.u8()]
  if (zero !== 0 || count !== PROOF_OF_WORK_PUZZLES || bits > PROOF_OF_WORK_BITS_MAX) return undefined
  return { bytes, timeMs: timeS * 1_000, scope, bits }
}

/** Checks the form, the scope, the resource and the time, in this order, and only then the MAC. */
export async function checkChallenge(
  hash: Hash,
  ring: KeyRing,
  bytes: Uint8Array,
  { scope, resource }: ChallengeFor,
  nowMs: number,
): Promise<Challenge | AdmissionRefusal> {
  const challenge = readChallenge(bytes)
  if (challenge === undefined) return 'malformed'
  if (challenge.scope === SCOPE.client && scope === SCOPE.pass && challenge.bits === 0)
    return Math.abs(nowMs - challenge.timeMs) <= CLIENT_CHALLENGE_MS ? challenge : 'expired'
  const tag = bytes.subarray(PREFIX_BYTES - TAG_BYTES, PREFIX_BYTES)
  if (challenge.scope !== scope || !equalBytes(tag, resource.subarray(0, TAG_BYTES))) return 'foreign'
  const ageMs = nowMs - challenge.timeMs
  if (ageMs < -CHALLENGE_EARLY_MS || ageMs > CHALLENGE_LIFETIME_MS) return 'expired'
  const [prefix, given] = [bytes.subarray(0, PREFIX_BYTES), bytes.subarray(PREFIX_BYTES)]
  for (const keys of ringOf(ring)) {
    const wanted = await mac(hash, await keys.challenge(challenge.timeMs), prefix, resource)
    if (equalMacs(wanted, given)) return challenge
  }
  return 'forged'
}
