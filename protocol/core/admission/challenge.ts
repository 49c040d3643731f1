// The challenge that a client must answer to get a pass. The edge authenticates its challenges with
// a MAC, so it does not have to store them. A challenge is valid for one resource, such as a
// network or a mailbox.
//
//   field      bytes
//   time       4       in seconds; it also selects the daily key of the MAC
//   scope      1       what the challenge may be used for, such as a pass or mail
//   bits       1       the difficulty of each puzzle in the proof of work
//   puzzles    1       the number of puzzles
//   reserved   1       zero
//   salt       4       random
//   tag        4       the start of the resource, to reject a wrong one without computing the MAC
//   MAC        16      truncated HMAC of the fields above (the prefix) and the resource
//
// To request a pass without a proof of work, a client may also make a challenge itself. Such a
// challenge has its own scope, and only its time is checked.

import { equalBytes, Reader, Writer } from '../base/formats/bytes.ts'
import { fromBase64url } from '../base/formats/encoding.ts'
import { equalMacs } from '../crypto/equal-macs.ts'
import type { Hash } from '../crypto/suite.ts'
import { acceptedKeys, type EdgeKeys, type KeyRing, mac } from './keys.ts'
import {
  CHALLENGE_BYTES,
  CHALLENGE_LIFETIME_MS,
  PROOF_OF_WORK_BITS_MAX,
  PROOF_OF_WORK_PUZZLES,
  SCOPE,
} from './limits.ts'

/**
 * Allowance for clock skew between the edge's servers. A challenge timestamped further in the
 * future also counts as `expired`.
 */
const EDGE_CLOCK_SKEW_MS = 30_000
/**
 * Maximum difference between the timestamp of a client-made challenge and the edge's clock. It
 * allows for a slow connection or a clock set by hand. Beyond that, the challenge is `expired`, and
 * the client signs again with a challenge from the edge.
 */
const CLIENT_CLOCK_SKEW_MS = 60_000

type Scope = (typeof SCOPE)[keyof typeof SCOPE]

/**
 * The reasons for refusing a client. Each check in this folder returns either the verified value or
 * one of these.
 */
export const ADMISSION_REFUSALS = [
  'malformed', // the bytes do not have the expected layout
  'foreign', // made for another use, origin, network or resource
  'expired', // too old, too far in the future, or this address now requires a proof of work
  'forged', // not signed by this edge, or modified since
  'spent', // the challenge has been submitted too often
  'wrong-proof-of-work', // the proof is invalid, or was made for another peer
  'wrong-key', // the key or the pass belongs to another peer
  'wrong-signature', // the signature does not match the key and the request
] as const

export type AdmissionRefusal = (typeof ADMISSION_REFUSALS)[number]

export function isAdmissionRefusal(result: object | AdmissionRefusal): result is AdmissionRefusal {
  return typeof result === 'string'
}

const PREFIX_BYTES = 16
const SALT_BYTES = 4
const TAG_BYTES = 4

export interface Challenge {
  readonly bytes: Uint8Array
  readonly timeMs: number
  /**
   * What the challenge may be used for. It is one of the values of `SCOPE`, unless it is forged.
   */
  readonly scope: number
  /** The number of leading zero bits that each puzzle's hash must have. */
  readonly bits: number
}

/** The purpose of a challenge. It must be the same when the challenge is made and verified. */
export interface ChallengePurpose {
  readonly scope: Scope
  /**
   * A 32-byte hash of what the proof of work will pay for, as far as the edge knows that in
   * advance.
   */
  readonly resource: Uint8Array
}

export async function makeChallenge(
  hash: Hash,
  keys: EdgeKeys,
  { scope, resource }: ChallengePurpose,
  bits: number,
  nowMs: number,
  random: (length: number) => Uint8Array,
): Promise<Uint8Array> {
  if (!Number.isInteger(bits) || bits < 0 || bits > PROOF_OF_WORK_BITS_MAX) {
    throw new RangeError(`a challenge can require 0 to ${PROOF_OF_WORK_BITS_MAX} bits, not ${bits}`)
  }

  const timeS = Math.floor(nowMs / 1_000)
  const writer = new Writer(CHALLENGE_BYTES)
    .u32(timeS)
    .u8(scope)
    .u8(bits)
    .u8(PROOF_OF_WORK_PUZZLES)
    .u8(0) // reserved
    .bytes(random(SALT_BYTES))
    .bytes(resource.subarray(0, TAG_BYTES))
  const prefix = writer.done().slice()

  const dailyKey = await keys.challenge(timeS * 1_000)
  const challengeMac = await mac(hash, dailyKey, prefix, resource)
  return writer.bytes(challengeMac).done()
}

/** Parses a challenge without verifying it. Returns undefined if it is malformed. */
export function readChallenge(bytes: Uint8Array): Challenge | undefined {
  if (bytes.length !== CHALLENGE_BYTES) {
    return undefined
  }

  const reader = new Reader(bytes)
  const timeS = reader.u32()
  const scope = reader.u8()
  const bits = reader.u8()
  const puzzles = reader.u8()
  const reserved = reader.u8()

  if (reserved !== 0 || puzzles !== PROOF_OF_WORK_PUZZLES || bits > PROOF_OF_WORK_BITS_MAX) {
    return undefined
  }

  return { bytes, timeMs: timeS * 1_000, scope, bits }
}

/** Like `readChallenge`, for the base64url in which the edge sends a challenge. */
export function challengeFromText(text: string): Challenge | undefined {
  const bytes = fromBase64url(text)
  return bytes && readChallenge(bytes)
}

/**
 * Verifies a challenge. The cheap checks of format, scope, resource and time come before the MAC.
 */
export async function checkChallenge(
  hash: Hash,
  ring: KeyRing,
  bytes: Uint8Array,
  { scope, resource }: ChallengePurpose,
  nowMs: number,
): Promise<Challenge | AdmissionRefusal> {
  const challenge = readChallenge(bytes)
  if (challenge === undefined) {
    return 'malformed'
  }

  // A client may create its own challenge for a pass. That has no MAC, so only its time is checked.
  const isClientMade = challenge.scope === SCOPE.client && challenge.bits === 0
  if (isClientMade && scope === SCOPE.pass) {
    return Math.abs(nowMs - challenge.timeMs) <= CLIENT_CLOCK_SKEW_MS ? challenge : 'expired'
  }

  const tag = bytes.subarray(PREFIX_BYTES - TAG_BYTES, PREFIX_BYTES)
  const isForResource = equalBytes(tag, resource.subarray(0, TAG_BYTES))
  if (challenge.scope !== scope || !isForResource) {
    return 'foreign'
  }

  const ageMs = nowMs - challenge.timeMs
  const isFromFuture = ageMs < -EDGE_CLOCK_SKEW_MS
  if (isFromFuture || ageMs > CHALLENGE_LIFETIME_MS) {
    return 'expired'
  }

  const prefix = bytes.subarray(0, PREFIX_BYTES)
  const presentedMac = bytes.subarray(PREFIX_BYTES)

  // The edge's keys may have been rotated, so we try the current and the previous ones.
  for (const keys of acceptedKeys(ring)) {
    const dailyKey = await keys.challenge(challenge.timeMs)
    const expectedMac = await mac(hash, dailyKey, prefix, resource)
    if (equalMacs(expectedMac, presentedMac)) {
      return challenge
    }
  }

  return 'forged'
}
