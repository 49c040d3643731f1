// Runs and builds your Worker with the edge. It takes the place of Cloudflare's Vite plugin.
//
// worker/add-edge.ts extends the Worker's configuration, and worker/site.ts the built site.

import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, relative, resolve, sep } from 'node:path'
import { fileURLToPath } from 'node:url'
import { cloudflare, type PluginConfig, type WorkerConfig } from '@cloudflare/vite-plugin'
import type { Connect, Plugin, ViteBuilder } from 'vite'
import { DASHBOARD_FOLDER } from '../protocol/core/edge/dashboard-assets.ts'
import { prepareDevVars } from './dev-vars.ts'
import { BUILT_ASSETS } from './local-edge/local-edge.ts'
import { isAtLeast, readVersion, testedVersion, WAYPOST_FOLDER } from './tools.ts'
import { addEdge } from './worker/add-edge.ts'
import { findHashedFiles } from './worker/hashed-files.ts'
import { addDashboardPages, prepareSite, RELEASE_FILE } from './worker/site.ts'
import { checkVars, findBuiltConfig } from './worker/wrangler-config.ts'

/** The options of `waypost()`. It also takes all options of Cloudflare's plugin. */
export interface WaypostOptions {
  /** The path at which your Worker mounts the edge. Default: '/edge'. */
  readonly edgePath?: string
}

const CLOUDFLARE_PLUGIN = '@cloudflare/vite-plugin'
const DASHBOARD_FILE = new RegExp(`^/${DASHBOARD_FOLDER}/[\\w-][\\w.-]*$`)
/** Libraries such as partyserver read the names of an application's classes. */
const KEEP_CLASS_NAMES = { keepNames: { class: true, function: false } }

/**
 * Runs and builds a Worker that mounts the edge. Use it in place of `cloudflare()` from
 * `@cloudflare/vite-plugin`. It adds the edge's Durable Objects, flags and dashboard to what your
 * wrangler configuration has, and throws if the two conflict.
 *
 * @example
 * import { waypost } from 'waypost/vite'
 *
 * export default { plugins: [waypost()] }
 */
export function waypost(options: WaypostOptions & PluginConfig = {}): Plugin[] {
  const { edgePath = '/edge', config: customizer, ...cloudflareOptions } = options
  if (!/^(\/[\w-]+)+$/.test(edgePath)) {
    throw new TypeError(`waypost: edgePath must be a path such as '/edge', but is '${edgePath}'`)
  }

  /** `vite preview` reads the built configuration, and leaves this undefined. */
  let worker: WorkerConfig | undefined
  let hasMinifyOption = false
  const hashedFiles: string[] = []

  function customize(config: WorkerConfig): void {
    const changes = typeof customizer === 'function' ? customizer(config) : customizer
    Object.assign(config, merge(config, changes))
    worker = Object.assign(config, addEdge(config, edgePath))
  }

  const edgePlugin: Plugin = {
    name: 'waypost',
    sharedDuringBuild: true,

    async config({ root = '.', build }, { command }) {
      checkVersions(this?.meta?.viteVersion)
      hasMinifyOption = build?.minify !== undefined
      await checkVars(worker?.vars)

      if (worker !== undefined && command === 'serve') {
        addDevVars(worker, worker.configPath ? dirname(worker.configPath) : root)
      }

      // `waypost serve` keeps its secrets there.
      return { server: { fs: { deny: ['**/.waypost/**'] } } }
    },

    // Vite does not minify code for servers, but every new isolate has to parse this script.
    configEnvironment(name, { build }) {
      if (name === 'client' || hasMinifyOption || build?.minify !== undefined) {
        return undefined
      }

      const minify = { mangle: KEEP_CLASS_NAMES, compress: KEEP_CLASS_NAMES }
      return { build: { minify: true, rolldownOptions: { output: { minify } } } }
    },

    configResolved({ plugins }) {
      if (plugins.filter(({ name }) => name === 'vite-plugin-cloudflare').length > 1) {
        throw new Error("waypost() includes Cloudflare's plugin. Remove cloudflare() from plugins.")
      }
    },

    configureServer({ middlewares }) {
      middlewares.use(dashboardMiddleware(edgePath))
    },

    writeBundle(output, bundle) {
      const { name, config } = this.environment
      if (name === 'client') {
        hashedFiles.push(...findHashedFiles(bundle, output, config.build))
      }
    },

    buildApp: {
      order: 'post',
      handler: async (builder) => finishBuild(builder, worker?.assets, edgePath, hashedFiles),
    },
  }

  return [...cloudflare({ ...cloudflareOptions, config: customize }), edgePlugin]
}

/** package.json accepts any versions, because an application may use Waypost without the plugin. */
function checkVersions(viteVersion: string | undefined): void {
  // Older versions do not tell plugins their number, and lack the hook `buildApp`.
  if (viteVersion === undefined) {
    throw new Error('waypost/vite needs Vite 7 or newer. Update the package vite.')
  }

  const folder = fileURLToPath(new URL('..', import.meta.resolve(CLOUDFLARE_PLUGIN)))
  const needed = testedVersion(CLOUDFLARE_PLUGIN)
  if (!isAtLeast(readVersion(folder), needed)) {
    throw new Error(`waypost/vite needs ${CLOUDFLARE_PLUGIN} ${needed}. Update it and wrangler.`)
  }
}

/** Applies the option `config` as Cloudflare's plugin would, so that we can add to the result. */
function merge(original: unknown, change: unknown): unknown {
  if (Array.isArray(original) && Array.isArray(change)) {
    return [...change, ...original]
  }

  if (!isRecord(original) || !isRecord(change)) {
    return change ?? original
  }

  const changed = Object.keys(change).map((key) => [key, merge(original[key], change[key])])
  return { ...original, ...Object.fromEntries(changed) }
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** If a configuration lists its secrets, wrangler ignores the undeclared names in .dev.vars. */
function addDevVars(worker: WorkerConfig, folder: string): void {
  for (const [name, value] of Object.entries(prepareDevVars(folder))) {
    if (!worker.secrets?.required?.includes(name)) {
      worker.vars[name] = value
    }
  }
}

/** In development, the Worker's requests for static assets also arrive at Vite's server. */
function dashboardMiddleware(edgePath: string): Connect.NextHandleFunction {
  return (request, response, next) => {
    const [path = ''] = request.url?.split('?') ?? []
    if (DASHBOARD_FILE.test(path) && existsSync(join(BUILT_ASSETS, path))) {
      response.end(readFileSync(join(BUILT_ASSETS, path)))
      return
    }

    // A navigation would get the application's fallback page, and never reach the Worker.
    if (`${path}/`.startsWith(`${edgePath}/`)) {
      delete request.headers['sec-fetch-mode']
      request.rawHeaders = Object.entries(request.headers).flat().map(String)
    }

    next()
  }
}

function finishBuild(
  builder: ViteBuilder,
  assets: WorkerConfig['assets'],
  edgePath: string,
  hashedFiles: readonly string[],
): void {
  const { root, environments } = builder.config
  const configPath = findBuiltConfig(root)
  if (configPath === undefined || environments.client === undefined) {
    throw new Error("waypost: Cloudflare's plugin has not built a Worker.")
  }

  const site = resolve(root, environments.client.build.outDir)
  const workerFolder = dirname(configPath)
  if (configPath.startsWith(site + sep)) {
    throw new Error(
      `The Worker's code would be public, because it is in ${site}. Give the client its own outDir.`,
    )
  }

  const hasFallbackPage = (assets?.not_found_handling ?? 'none') !== 'none'
  const release = prepareSite(site, edgePath, hashedFiles, { hasFallbackPage })
  writeFileSync(join(workerFolder, RELEASE_FILE), JSON.stringify(release))

  if (hasFallbackPage && !assets?.run_worker_first) {
    addDashboardPages(site, edgePath)
  }

  const command = relative(root, join(WAYPOST_FOLDER, 'dist', 'cli', 'index.js'))
  const config = {
    ...JSON.parse(readFileSync(configPath, 'utf8')),
    // Cloudflare's plugin drops this key if the application has no files of its own.
    assets: { ...assets, directory: relative(workerFolder, site).replaceAll(sep, '/') },
    build: { command: `node "${command}" predeploy "${relative(root, configPath)}"`, cwd: root },
  }
  writeFileSync(configPath, JSON.stringify(config))
}
