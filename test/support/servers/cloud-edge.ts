// The production-like mode of `waypost/test`, built from this repository's sources instead of
// dist/edge.

import { type EdgeOptions, startEdge, type TestEdge } from '../../../cli/test-edge.ts'
import { TEST_SECRET } from '../clients/passes.ts'
import { BACKEND_SECRET } from '../clients/tokens.ts'
import { buildFromSource } from './local-edge.ts'

export const ADMIN_TOKEN = 'b-secret-of-no-deployment-used-in-tests-only'

export interface CloudEdgeOptions extends EdgeOptions {
  /**
   * The Worker entry file to use instead of workers/index.ts. The Durable Object classes stay the
   * same.
   */
  readonly entry?: string
}

/**
 * Starts the edge with the settings of wrangler.toml, the tests' secrets, and almost no proof of
 * work.
 *
 * @example
 * await using edge = await startCloudEdge()
 * const ada = await openClient(edge.urlFrom('203.0.113.7'))
 */
export async function startCloudEdge({
  entry,
  vars,
  ...options
}: CloudEdgeOptions = {}): Promise<TestEdge> {
  const build = await buildFromSource(entry)
  return startEdge({
    cloud: true,
    build,
    ...options,
    vars: { PASS_SECRET: TEST_SECRET, BACKEND_SECRET, PROOF_OF_WORK_BITS: 4, ADMIN_TOKEN, ...vars },
  })
}
