// The production-like mode of `waypost/test`, built from this repository's sources instead of dist/edge.

import { join } from 'node:path'
import { workerBundle } from '../../bench/server.ts'
import type { EdgeBuild } from '../../cli/miniflare-edge.ts'
import { type EdgeOptions, startEdge, type TestEdge } from '../../cli/test-edge.ts'
import { root } from '../../scripts/paths.ts'
import { bundled } from './bundles.ts'
import { cheapPlacesBundled } from './cheap-node-ids.ts'
import { sourceConfig } from './local-edge.ts'
import { TEST_SECRET } from './passes.ts'

export const ADMIN_TOKEN = 'b-secret-of-no-deployment-used-in-tests-only'

export interface CloudEdgeOptions extends EdgeOptions {
  /** Replaces workers/index.ts. It must export the object classes too. */
  readonly entry?: string
}

/**
 * Starts the edge with the settings of wrangler.toml, the tests' secrets, and almost no proof of work.
 *
 * @example
 * await using edge = await startCloudEdge()
 * const ada = await openClient(edge.urlFrom('203.0.113.7'))
 */
export async function startCloudEdge({ entry, vars, ...options }: CloudEdgeOptions = {}): Promise<TestEdge> {
  const build = await buildFromSource(entry)
  return startEdge({
    cloud: true,
    build,
    ...options,
    vars: { PASS_SECRET: TEST_SECRET, STAMP_BITS: 4, ADMIN_TOKEN, ...vars },
  })
}

export async function buildFromSource(
  entry = 'workers/index.ts',
  config = sourceConfig(),
): Promise<EdgeBuild> {
  const bundle = async (path: string, format: 'cjs' | 'esm') => {
    const files = await bundled({
      ...workerBundle,
      entryPoints: [join(root, path)],
      format,
      external: [...workerBundle.external, 'workerd:*'],
      define: { ...workerBundle.define, process: 'undefined' },
      plugins: [cheapPlacesBundled],
    })
    return [...files.values()].join('')
  }
  const [edge, platform] = await Promise.all([
    bundle(entry, 'cjs'),
    bundle('workers/testing/platform.ts', 'esm'),
  ])
  return { config, edge, platform }
}
