// Derives and verifies node ids. An id is derived from a proof of work and changes every week, so
// an attacker who wants to be close to a key has to pay for every id that it tries.
//
// A claim consists of the number of the week (`era`) and a solution to that week's puzzle
// (`proofOfWork`). Each of the two has 4 bytes.
//
//   challenge   = SHA-256("waypost node stamp" ‖ PeerId ‖ era)
//   proofOfWork = any value for which SHA-256(challenge ‖ 0 ‖ PeerId ‖ proofOfWork) starts with
//                 the required number of zero bits
//   node id     = SHA-256("waypost node" ‖ PeerId ‖ era ‖ proofOfWork)

import { leadingZeros } from '../../../core/admission/proof-of-work.ts'
import type { Hash } from '../../../core/crypto/suite.ts'
import { NODE, NODE_PROOF_OF_WORK } from '../../crypto/labels.ts'
import { DHT_CLOCK_SKEW_MS } from '../../limits.ts'
import { NODE_PROOF_OF_WORK_BYTES, type NodeClaim } from '../../records/announcement.ts'

/**
 * Node ids change every week, so an attacker who wants to stay close to a key has to keep repeating
 * the proof of work.
 */
export const DHT_NODE_ERA_MS = 7 * 24 * 3_600_000
/**
 * Difficulty of a node id's proof of work, in leading zero bits. Finding a proof takes 2^20 hashes
 * on average, which costs a browser about a second once a week.
 */
export const DHT_NODE_PROOF_OF_WORK_BITS = 20

/** The index of the only puzzle, which is the 0 in the formula above. */
const FIRST_PUZZLE = Uint8Array.of(0)

/** Returns the era that a time falls in, which is the number of whole weeks since 1970. */
export function eraAt(nowMs: number): number {
  return Math.floor(nowMs / DHT_NODE_ERA_MS)
}

/**
 * Returns true if the era is the current or the previous week. To allow for clock skew, the next
 * week is also accepted shortly before it begins.
 */
export function isCurrentEra(era: number, nowMs: number): boolean {
  return Number.isInteger(era) && era >= eraAt(nowMs) - 1 && era <= eraAt(nowMs + DHT_CLOCK_SKEW_MS)
}

/** The input of the proof-of-work solver. `binding` is the PeerId. */
interface NodePuzzle {
  readonly challenge: Uint8Array
  readonly binding: Uint8Array
  readonly bits: number
  readonly puzzles: number
}

export async function nodePuzzle(
  hash: Hash,
  peer: Uint8Array,
  era: number,
  bits: number = DHT_NODE_PROOF_OF_WORK_BITS,
): Promise<NodePuzzle> {
  const challenge = await hash.sha256(NODE_PROOF_OF_WORK, peer, u32(era))

  // The solver can split the work into several small puzzles, but that would be unsafe here. An
  // attacker could combine a few solutions to each of them into many ids.
  return { challenge, binding: peer, bits, puzzles: 1 }
}

/** Derives the node id from a trusted claim. Use `verifyNodeClaim` for other peers' claims. */
export function nodeId(
  hash: Hash,
  peer: Uint8Array,
  { era, proofOfWork }: NodeClaim,
): Promise<Uint8Array> {
  return hash.sha256(NODE, peer, u32(era), proofOfWork)
}

/**
 * Verifies a claim and returns its node id, or undefined if the claim is out of date or its proof
 * of work is not valid for this peer.
 */
export async function verifyNodeClaim(
  hash: Hash,
  peer: Uint8Array,
  claim: NodeClaim,
  nowMs: number,
  bits: number = DHT_NODE_PROOF_OF_WORK_BITS,
): Promise<Uint8Array | undefined> {
  if (claim.proofOfWork.length !== NODE_PROOF_OF_WORK_BYTES || !isCurrentEra(claim.era, nowMs)) {
    return undefined
  }

  const { challenge, binding } = await nodePuzzle(hash, peer, claim.era, bits)
  const digest = await hash.sha256(challenge, FIRST_PUZZLE, binding, claim.proofOfWork)
  return leadingZeros(digest) >= bits ? nodeId(hash, peer, claim) : undefined
}

function u32(value: number): Uint8Array {
  return Uint8Array.of(value >>> 24, value >>> 16, value >>> 8, value)
}
