// Sizes and numbers in challenges, proofs of work and requests for passes.

import { PROOF_OF_WORK_PUZZLES } from './limits.ts'

export const CHALLENGE_BYTES = 32
export const PROOF_OF_WORK_BYTES = 4 * PROOF_OF_WORK_PUZZLES

/** Purposes of challenges. Numbers are never reused. */
export const SCOPE = {
  pass: 1, // resource: the audience
  mail: 2, // resource: audience and mailbox; the envelope is the spender
  client: 3, // made by the client itself, for a pass. No resource, no MAC
} as const
export type Scope = (typeof SCOPE)[keyof typeof SCOPE]
