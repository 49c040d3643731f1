// Generates a Worker and a wrangler configuration for an application that has no Worker of its own.
// `deploy` uploads them, and `dev` and `serve` run them.

import { rmSync, writeFileSync } from 'node:fs'
import { join, relative, sep } from 'node:path'
import {
  BACKEND_MODULE,
  BUILT_EDGE,
  edgeConfig,
  LAZY_MODULES_FLAG,
  listDisabledClasses,
  withoutClasses,
} from '../local-edge/local-edge.ts'
import type { Project } from '../project.ts'
import { copyDashboard } from './assets.ts'
import { prepareSite } from './site.ts'
import {
  importSettingChecks,
  type ModuleConfig,
  readConfigForGeneratedWorker,
  type WranglerConfig,
} from './wrangler-config.ts'

const EDGE_PATHS = ['/edge', '/edge/*']
const ASSETS = { directory: 'site', binding: 'ASSETS' }

export interface WrittenWorker {
  readonly name: string
  /** The configuration file that we have written for wrangler. */
  readonly configPath: string
  /**
   * The same configuration for other tools, without the keys that only wrangler's bundler knows.
   */
  readonly runtimeConfig: Omit<WranglerConfig, 'exports'> & {
    readonly main: string
    readonly compatibility_flags: readonly string[]
    readonly assets: { readonly directory: string }
  }
}

/**
 * Writes the Worker and its configuration into `folder`. `site` is the folder of the built site, if
 * there is one. `configOverride` is used instead of the application's wrangler configuration.
 */
export async function writeWorker(
  project: Project,
  folder: string,
  site?: string,
  configOverride?: WranglerConfig,
): Promise<WrittenWorker> {
  const appConfig = configOverride ?? (await readConfigForGeneratedWorker(project))
  const { enabledFeatures } = await importSettingChecks()
  const features: readonly string[] = enabledFeatures(appConfig.vars?.FEATURES)
  const { edgeDefaults, dormantClasses } = selectClasses(features, appConfig)

  writeAssets(join(folder, ASSETS.directory), site)

  const source = workerSource(folder, {
    features,
    dormantClasses,
    functions: project.functionsPath,
    hasSite: site !== undefined,
  })
  writeFileSync(join(folder, 'worker.js'), source)

  const config = {
    name: appConfig.name ?? project.name,
    // Both options shorten the cold start.
    minify: true,
    keep_names: false,
    upload_source_maps: true,
    ...edgeDefaults,
    ...appConfig,
    main: 'worker.js',
    compatibility_flags: mergeFlags(
      edgeDefaults.compatibility_flags,
      appConfig.compatibility_flags,
    ),
    vars: { ...edgeDefaults.vars, ...appConfig.vars },
    exports: { ...edgeDefaults.exports, ...appConfig.exports },
    // Switching logs on must not switch on the invocation logs by accident, because they contain
    // access tokens.
    observability: {
      ...edgeDefaults.observability,
      ...appConfig.observability,
      logs: { invocation_logs: false, ...appConfig.observability?.logs },
    },
    assets: site ? siteAssets(appConfig) : ASSETS,
  }

  const configPath = join(folder, 'wrangler.json')
  writeFileSync(configPath, `${JSON.stringify(withLazyBackend(config), null, 2)}\n`)
  return { name: config.name, configPath, runtimeConfig: config }
}

/**
 * The Durable Object classes of disabled features lose their bindings. Cloudflare refuses a deploy
 * that drops a class, so they are still exported, as dormant placeholders, unless the application
 * has declared them deleted.
 */
function selectClasses(features: readonly string[], appConfig: WranglerConfig) {
  // `optional` lists the classes of each optional feature, and is not one of wrangler's keys.
  const { optional, ...allFeaturesConfig } = edgeConfig()
  const disabledClasses = listDisabledClasses(optional, features)

  const { durable_objects } = withoutClasses(allFeaturesConfig, disabledClasses)
  const isDeleted = (name: string) => appConfig.exports?.[name]?.state === 'deleted'

  return {
    edgeDefaults: { ...allFeaturesConfig, durable_objects },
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
 * Has wrangler upload the backend's client as a module of its own. Otherwise every new isolate
 * would parse it.
 */
export function withLazyBackend(config: ModuleConfig): ModuleConfig {
  // wrangler searches only one folder for modules. If the application needs that for itself, the
  // backend is bundled with the rest.
  if (config.base_dir !== undefined || config.find_additional_modules !== undefined) {
    return config
  }

  const rule = { type: 'ESModule', globs: [`**/${BACKEND_MODULE}`], fallthrough: true }
  return {
    ...config,
    compatibility_flags: mergeFlags([LAZY_MODULES_FLAG], config.compatibility_flags),
    base_dir: BUILT_EDGE,
    find_additional_modules: true,
    rules: [rule, ...(config.rules ?? [])],
  }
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
    flags.delete(LAZY_MODULES_FLAG)
  }

  return [...flags]
}

// ---- the Worker's source ------------------------------------------------------------------------

// This repository's wrangler.toml uses it too.

/** A disabled feature's object postpones its alarm by a week, because each alarm is billed. */
const DORMANT_ALARM_MS = 7 * 86_400_000

/** Returns the quoted specifier with which a module in `folder` imports the file at `path`. */
export const importSpecifier = (folder: string, path: string) =>
  JSON.stringify(`./${relative(folder, path).replaceAll(sep, '/')}`)

interface WorkerParts {
  /** The names of the enabled optional features. */
  readonly features: readonly string[]
  /** The classes of disabled features, which are exported as placeholders. */
  readonly dormantClasses: readonly string[]
  /** The path of the application's functions, if it has any. */
  readonly functions: string | undefined
  readonly hasSite: boolean
}

/** Returns the source of a Worker that will be saved in `folder`. */
export function workerSource(folder: string, parts: WorkerParts): string {
  const { features, functions } = parts
  const edgeModule = (name: string) => importSpecifier(folder, join(BUILT_EDGE, `${name}.js`))

  const imports = [`import { edge, site } from ${edgeModule('index')}`]
  if (functions !== undefined) {
    imports.push(`import functions from ${importSpecifier(folder, functions)}`)
  }

  const classModules = ['objects', ...features.map((name) => `feature-${name}`)]
  const classExports = classModules.map((name) => `export * from ${edgeModule(name)}`)

  return `// Made by \`npx waypost\`. Changes are lost.
${imports.join('\n')}

${classExports.join('\n')}
export default ${handlerSource(parts)}
${dormantSource(parts.dormantClasses)}`
}

/** `site()` moves the edge from `/` to `/edge`, to make space for the application. */
function handlerSource({ functions, hasSite }: WorkerParts): string {
  if (functions !== undefined) {
    return 'site(edge(), functions)'
  }

  return hasSite ? 'site(edge())' : 'edge()'
}

/**
 * Returns the source of placeholders for the classes of disabled features. Cloudflare refuses a
 * deploy that drops a class, and we do not know which features earlier deploys had.
 *
 * Only leftovers can wake a placeholder: a socket, an alarm, or the revocation of a user who once
 * had a socket there. It closes its sockets, and keeps its data and its alarm for the day when the
 * feature is enabled again.
 */
function dormantSource(classes: readonly string[]): string {
  return `
import { DurableObject } from 'cloudflare:workers'

class Dormant extends DurableObject {
  webSocketMessage(socket) {
    this.webSocketClose(socket)
  }
  webSocketClose(socket) {
    socket.close(1001, 'this feature has been disabled')
  }
  hasSocketsOf() {
    return false
  }
  recheckSockets() {
    return false
  }
  alarm() {
    return this.ctx.storage.setAlarm(Date.now() + ${DORMANT_ALARM_MS})
  }
}
${classes.map((name) => `export class ${name} extends Dormant {}`).join('\n')}
`
}
