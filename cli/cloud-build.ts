// Bundles an application's functions together with the edge, so that `waypost dev --cloud` can run
// both in the simulated platform. Only the edge's bindings exist there.

import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import { CommandError } from './command-error.ts'
import { type EdgeBuild, packagedBuild } from './edge-build.ts'
import type { Project } from './project.ts'
import { writeWorker } from './worker-config.ts'

/** `site` is the folder of the built site, if there is one. */
export async function buildForCloud(project: Project, site?: string): Promise<EdgeBuild> {
  const { configPath, runtimeConfig: config } = await writeWorker(
    project,
    project.ensureWorkFolder('dev'),
    site,
  )
  const folder = dirname(configPath)
  const packaged = packagedBuild()

  // wrangler bundles a deployment with this copy of esbuild, and with the same conditions.
  const require = createRequire(project.resolveTool('wrangler/package.json'))
  const esbuild: typeof import('esbuild') = require('esbuild')
  const bundling = esbuild.build({
    entryPoints: [join(folder, config.main)],
    bundle: true,
    write: false,
    format: 'cjs',
    target: 'es2024',
    conditions: ['workerd', 'worker', 'browser'],
    external: ['cloudflare:workers', 'node:*'],
  })

  const { outputFiles } = await bundling.catch((error) => {
    // esbuild has printed the errors in the sources, but not a failure of its own.
    if (!Array.isArray(error.errors)) {
      throw error
    }

    throw new CommandError('The functions could not be bundled.', 'Fix the errors above.')
  })

  return {
    ...packaged,
    config: { ...packaged.config, compatibility_flags: config.compatibility_flags },
    edgeSource: outputFiles.map(({ text }) => text).join(''),
    assetsFolder: join(folder, config.assets.directory),
  }
}
