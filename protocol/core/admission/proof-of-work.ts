// The proof of work that slows down anonymous clients: sixteen small hash puzzles over a challenge.
// A browser needs about a second to solve them, but a native program only 10 ms.
//
// A proof consists of sixteen nonces of 4 bytes. The nonce of puzzle number i (one byte) is valid
// if SHA-256(challenge ‖ i ‖ binding ‖ nonce) begins with enough zero bits.
//
// This file verifies proofs and sets their difficulty. proof-of-work-solver.ts produces them.

import { decay } from '../base/backoff.ts'
import { utf8 } from '../base/formats/bytes.ts'
import { SECOND_MS } from '../base/units.ts'
import type { Hash } from '../crypto/suite.ts'
import type { Challenge } from './challenge.ts'
import {
  CALM_PASSES_PER_SECOND,
  PROOF_OF_WORK_BITS,
  PROOF_OF_WORK_BITS_MAX,
  PROOF_OF_WORK_BYTES,
  PROOF_OF_WORK_PUZZLES,
} from './limits.ts'

const PROOF_OF_WORK_LABEL = utf8('waypost/1 proof of work')
const NONCE_BYTES = 4

/** The half-life of the moving average that measures the load. */
const LOAD_HALF_LIFE_MS = 10_000

/**
 * Returns the number of leading zero bits to require per puzzle. Above `CALM_PASSES_PER_SECOND`,
 * each doubling of the load adds one bit, which doubles the work. Only issued passes count as load,
 * because anyone can request challenges.
 */
export function difficulty(passesPerSecond: number, base: number = PROOF_OF_WORK_BITS): number {
  const overload = Math.max(1, passesPerSecond / CALM_PASSES_PER_SECOND)
  const doublings = Math.ceil(Math.log2(overload))
  return Math.min(PROOF_OF_WORK_BITS_MAX, base + doublings)
}

/**
 * Estimates how many passes are issued per second, as a moving average with a half-life of
 * `LOAD_HALF_LIFE_MS`.
 */
export class PassLoad {
  /**
   * The sum of the weights of all passes at the time `#atMs`. A pass starts with a weight of 1,
   * which halves every `LOAD_HALF_LIFE_MS`.
   */
  #weight = 0
  #atMs = 0

  recordPass(nowMs: number): void {
    this.#weight = this.#weightAt(nowMs) + 1
    this.#atMs = Math.max(this.#atMs, nowMs)
  }

  perSecond(nowMs: number): number {
    // At a steady rate, weight = rate × half-life / ln 2. We solve that for the rate.
    return (this.#weightAt(nowMs) * Math.LN2 * SECOND_MS) / LOAD_HALF_LIFE_MS
  }

  #weightAt(nowMs: number): number {
    return decay(this.#weight, nowMs - this.#atMs, LOAD_HALF_LIFE_MS)
  }
}

/**
 * Returns the hash that binds a proof of work to a resource and to whoever spends the proof. For a
 * pass, the resource is the hash of the edge's origin and network, and the spender is a peer id. If
 * the spender were not included, a single proof would buy passes for any number of keys.
 */
export function proofOfWorkBinding(
  hash: Hash,
  resource: Uint8Array,
  spender: Uint8Array,
): Promise<Uint8Array> {
  return hash.sha256(PROOF_OF_WORK_LABEL, resource, spender)
}

export async function isValidProofOfWork(
  hash: Hash,
  challenge: Challenge,
  binding: Uint8Array,
  proofOfWork: Uint8Array,
): Promise<boolean> {
  if (proofOfWork.length !== PROOF_OF_WORK_BYTES) {
    return false
  }

  for (let puzzle = 0; puzzle < PROOF_OF_WORK_PUZZLES; puzzle++) {
    const nonce = proofOfWork.subarray(NONCE_BYTES * puzzle, NONCE_BYTES * (puzzle + 1))
    const digest = await hash.sha256(challenge.bytes, Uint8Array.of(puzzle), binding, nonce)
    if (leadingZeros(digest) < challenge.bits) {
      return false
    }
  }

  return true
}

export function leadingZeros(digest: Uint8Array): number {
  let zeros = 0
  for (const byte of digest) {
    // `clz32` also counts the 24 bits above the byte.
    zeros += Math.clz32(byte) - 24
    if (byte !== 0) {
      break
    }
  }

  return zeros
}
