// The edge as `npx waypost deploy` publishes it beside a site: built from the package, minified,
// mounted at /edge, and with the default features and limits.

import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { BACKEND_MODULE } from '../cli/local-edge.ts'
import { withLazyBackend } from '../cli/worker-config.ts'
import { buildEdge } from '../scripts/build-edge.ts'
import { dist } from '../scripts/paths.ts'
import { workerBundle } from '../scripts/source-edge.ts'
import { cached, progress } from './benchmark.ts'
import { bundle, startWorkerd, type Worker, type Workerd } from './server.ts'

const SOURCE = `import { edge, site } from './index.js'
export * from './objects.js'
export default site(edge())`

interface WranglerConfig {
  readonly durable_objects: { readonly bindings: readonly { name: string; class_name: string }[] }
  readonly vars: Readonly<Record<string, unknown>>
}

export const deployedWorker = cached(async (): Promise<Worker> => {
  progress.show('building the edge')
  await buildEdge()

  const folder = join(dist, 'edge')
  const config: WranglerConfig = JSON.parse(readFileSync(join(folder, 'wrangler.json'), 'utf8'))
  return {
    script: await bundle({
      stdin: { contents: SOURCE, resolveDir: folder },
      external: [...workerBundle.external, `*/${BACKEND_MODULE}`],
      minify: true,
    }),
    modules: { [BACKEND_MODULE]: readFileSync(join(folder, BACKEND_MODULE), 'utf8') },
    flags: withLazyBackend({}).compatibility_flags ?? [],
    classes: Object.fromEntries(
      config.durable_objects.bindings.map((each) => [each.name, each.class_name]),
    ),
    settings: {
      ...Object.fromEntries(
        Object.entries(config.vars).map(([name, value]) => [name, String(value)]),
      ),
      PASS_SECRET: randomBytes(32).toString('base64url'),
      // The default STUN servers are on the internet.
      ICE_SERVERS: '[]',
    },
  }
})

/** All pages have the same address, so it gets as many free passes as separate visitors would. */
export const SETTINGS_FOR_PAGES = { FREE_PASSES_PER_HOUR: '1000000' }

export async function startEdgeForPages(settings: Worker['settings'] = {}): Promise<Workerd> {
  const worker = await deployedWorker()
  return startWorkerd({
    ...worker,
    settings: { ...worker.settings, ...SETTINGS_FOR_PAGES, ...settings },
  })
}
