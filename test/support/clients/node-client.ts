// Starts a client of `waypost/node` for a test.

import type { ReadyWaypost } from '../../../client/index.ts'
import { type NodeOptions as AllOptions, createClient } from '../../../client/node.ts'
import { firstAttempt } from './first-attempt.ts'

export type NodeOptions = Omit<AllOptions, 'edge'>

/** Resolves once the client is ready, and rejects if its first attempt to start fails. */
export async function connectInNode(
  edge: AllOptions['edge'],
  options?: NodeOptions,
): Promise<ReadyWaypost> {
  return firstAttempt(createClient({ edge, ...options }))
}
