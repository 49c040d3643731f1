// Runs the package's edge for the demo. It is bundled with its dependencies first, as in an app.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { build } from 'esbuild'
import {
  BACKEND_MODULE,
  BUILT_ASSETS,
  BUILT_EDGE,
  type EdgeConfig,
  edgeConfig,
} from '../../cli/local-edge/local-edge.ts'
import { type RunningWorker, startMiniflare } from '../../cli/local-edge/miniflare.ts'
import { workerBundle } from '../source-edge.ts'

/** `vars` are the settings and secrets that override the defaults. */
export async function startPackagedEdge(
  port: number,
  stateFolder: string,
  vars: EdgeConfig['vars'],
): Promise<RunningWorker> {
  const { outputFiles } = await build({
    ...workerBundle,
    entryPoints: [join(BUILT_EDGE, 'worker.js')],
    external: [...workerBundle.external, `*/${BACKEND_MODULE}`],
    write: false,
  })

  const defaults = edgeConfig()
  return startMiniflare({
    port,
    stateFolder,
    handlesSignals: true,
    config: { ...defaults, name: 'demo', vars: { ...defaults.vars, ...vars } },
    assetsFolder: BUILT_ASSETS,
    modules: {
      'worker.js': outputFiles.map(({ text }) => text).join(''),
      [BACKEND_MODULE]: readFileSync(join(BUILT_EDGE, BACKEND_MODULE), 'utf8'),
    },
  })
}
