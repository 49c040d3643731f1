// Generates a Worker and a wrangler configuration for an application that has no Worker of its own.
// `deploy` uploads them, and `dev` and `serve` run them.

import { rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { copyDashboard } from './assets.ts'
import { withoutClasses } from './edge-classes.ts'
import { BACKEND_MODULE, BUILT_EDGE, edgeConfig } from './local-edge.ts'
import type { Project } from './project.ts'
import { prepareSite } from './site.ts'
import { dormantSource, workerSource } from './worker-source.ts'
import {
  importSettingChecks,
  type ModuleSettings,
  readConfig,
  readSettings,
  type WranglerConfig,
} from './wrangler-config.ts'

const EDGE_PATHS = ['/edge', '/edge/*']
const ASSETS = { directory: 'site', binding: 'ASSETS' }

/**
 * Writes the Worker into `folder`, and returns its name and configuration. `site` is the folder of
 * the built site, if there is one. `settings` replaces the application's wrangler configuration.
 *
 * The file at `path` is for wrangler. `config` lacks the keys that only wrangler's bundler knows.
 */
export async function writeWorker(
  project: Project,
  folder: string,
  site?: string,
  settings?: WranglerConfig,
) {
  const appConfig = settings ?? (await readSettings(project))
  const { enabledFeatures } = await importSettingChecks()
  const features: readonly string[] = enabledFeatures(appConfig.vars?.FEATURES)
  const { edge, dormantClasses } = selectClasses(features, appConfig)

  writeAssets(join(folder, ASSETS.directory), site)

  const parts = { features, functions: project.functions, hasSite: site !== undefined }
  const source = workerSource(folder, parts) + dormantSource(dormantClasses)
  writeFileSync(join(folder, 'worker.js'), source)

  const config = {
    name: appConfig.name ?? project.name,
    // Both options shorten the cold start.
    minify: true,
    keep_names: false,
    ...edge,
    ...appConfig,
    main: 'worker.js',
    compatibility_flags: mergeFlags(edge.compatibility_flags, appConfig.compatibility_flags),
    vars: { ...edge.vars, ...appConfig.vars },
    exports: { ...edge.exports, ...appConfig.exports },
    // Switching logs on must not switch on the invocation logs by accident, because they contain
    // access tokens.
    observability: {
      ...edge.observability,
      ...appConfig.observability,
      logs: { invocation_logs: false, ...appConfig.observability?.logs },
    },
    assets: site ? siteAssets(appConfig) : ASSETS,
  }

  const path = join(folder, 'wrangler.json')
  writeFileSync(path, `${JSON.stringify(withLazyBackend(config), null, 2)}\n`)
  return { path, name: config.name, config }
}

/**
 * The Durable Object classes of disabled features lose their bindings. Cloudflare refuses a deploy
 * that drops a class, so they are still exported, as *dormant* placeholders, unless the application
 * has declared them deleted.
 */
function selectClasses(features: readonly string[], appConfig: WranglerConfig) {
  const { optional: classesByFeature, ...fullEdge } = edgeConfig()
  const disabledClasses = Object.entries(classesByFeature)
    .filter(([feature]) => !features.includes(feature))
    .flatMap(([, classes]) => classes)

  const isDeleted = (name: string) => appConfig.exports?.[name]?.state === 'deleted'
  return {
    edge: { ...withoutClasses(fullEdge, disabledClasses), exports: fullEdge.exports },
    dormantClasses: disabledClasses.filter((name) => !isDeleted(name)),
  }
}

/** Replaces the contents of `assetsFolder` with the site, if there is one, and the dashboard. */
function writeAssets(assetsFolder: string, site: string | undefined): void {
  if (site === undefined) {
    rmSync(assetsFolder, { recursive: true, force: true })
  } else {
    prepareSite(site, assetsFolder)
  }

  // This comes last, so that the site's service worker does not store the dashboard.
  copyDashboard(assetsFolder)
}

/** Requests for the edge must reach the Worker, even if the site has a file at their path. */
function siteAssets({ assets }: WranglerConfig) {
  // `run_worker_first` is a list of paths, or true for all of them.
  const appPaths = assets?.run_worker_first || []
  const workerFirst = appPaths === true ? true : [...new Set([...EDGE_PATHS, ...appPaths])]

  return { ...assets, ...ASSETS, run_worker_first: workerFirst }
}

/**
 * The *backend* is a client that runs in the Worker for the application's server. This has wrangler
 * upload it as a module of its own, which the runtime compiles only when it is imported. Otherwise
 * every new isolate would parse it.
 */
export function withLazyBackend(config: ModuleSettings): ModuleSettings {
  // wrangler searches only one folder for modules. If the application needs that for itself, the
  // client is bundled with the rest.
  if (config.base_dir !== undefined || config.find_additional_modules !== undefined) {
    return config
  }

  const rule = { type: 'ESModule', globs: [`**/${BACKEND_MODULE}`], fallthrough: true }
  return {
    ...config,
    compatibility_flags: mergeFlags(['new_module_registry'], config.compatibility_flags),
    base_dir: BUILT_EDGE,
    find_additional_modules: true,
    rules: [rule, ...(config.rules ?? [])],
  }
}

/**
 * Adds the dashboard to the static assets of an application's own Worker. `site` replaces the
 * folder that its configuration names.
 */
export async function addDashboardToOwnWorker(project: Project, site?: string): Promise<void> {
  const settings = await readConfig(project, project.wranglerConfig)
  const assets = settings.env?.[process.env.CLOUDFLARE_ENV ?? '']?.assets ?? settings.assets

  // Cloudflare's Vite plugin ignores the configured folder, and takes the assets from Vite.
  const folder =
    site ?? (project.hasWorkerPlugin ? await project.publicFolder() : assets?.directory)
  if (folder === undefined || assets?.binding !== 'ASSETS') {
    process.stdout.write(
      'This edge has no dashboard, because its Worker has no folder of assets bound as ASSETS.\n' +
        'To add one, see node_modules/waypost/docs/guides/own-worker.md.\n',
    )
    return
  }

  copyDashboard(resolve(project.folder, folder))
}

/** The runtime refuses a flag together with its opposite, so the application's choice wins. */
export function mergeFlags(
  edgeFlags: readonly string[],
  appFlags: readonly string[] = [],
): string[] {
  const flags = new Set([...edgeFlags, ...appFlags])
  if (appFlags.includes('global_fetch_private_origin')) {
    flags.delete('global_fetch_strictly_public')
  }

  if (appFlags.includes('legacy_module_registry')) {
    flags.delete('new_module_registry')
  }

  return [...flags]
}
