// Generates a Worker and a wrangler configuration for an application that has no Worker of its own.
// `deploy` uploads them, and `dev` and `serve` run them.

import { rmSync, writeFileSync } from 'node:fs'
import { join, relative, resolve, sep } from 'node:path'
import { pathToFileURL } from 'node:url'
import { copyDashboard } from './assets.ts'
import { CommandError } from './command-error.ts'
import { withoutClasses } from './edge-classes.ts'
import { BACKEND_MODULE, BUILT_EDGE, edgeConfig } from './local-edge.ts'
import type { Project } from './project.ts'
import { prepareSite } from './site.ts'

/** The keys of a wrangler configuration that decide how modules are uploaded and loaded. */
interface ModuleSettings {
  readonly compatibility_flags?: readonly string[]
  readonly base_dir?: string
  readonly find_additional_modules?: boolean
  readonly rules?: readonly object[]
}

/** The keys of a wrangler configuration that are merged with ours. Other keys replace ours. */
export interface WranglerConfig extends ModuleSettings {
  readonly name?: string
  readonly main?: string
  readonly account_id?: string
  readonly durable_objects?: { readonly bindings: readonly object[] }
  readonly vars?: Readonly<Record<string, unknown>>
  readonly env?: Readonly<Record<string, WranglerConfig>>
  readonly observability?: {
    readonly enabled?: boolean
    readonly logs?: { readonly enabled?: boolean; readonly invocation_logs?: boolean }
  }
  readonly exports?: Readonly<Record<string, { readonly state?: string }>>
  readonly assets?: {
    readonly directory?: string
    readonly binding?: string
    readonly run_worker_first?: boolean | readonly string[]
  }
}

/** Imports the edge's own functions for checking settings, from its built package. */
export const builtSettings = () => import(pathToFileURL(join(BUILT_EDGE, 'settings.js')).href)

const EDGE_PATHS = ['/edge', '/edge/*']
const ASSETS = { directory: 'site', binding: 'ASSETS' }

/** A disabled feature's object postpones its alarm by a week, because each alarm is billed. */
const DORMANT_ALARM_MS = 7 * 86_400_000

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
  const own = settings ?? (await readSettings(project))
  const { enabledFeatures } = await builtSettings()
  const features: readonly string[] = enabledFeatures(own.vars?.FEATURES)

  // The classes of disabled features lose their bindings. Unless the application has deleted them,
  // they remain as dormant placeholders (see `dormantSource`).
  const { optional, ...allFeatures } = edgeConfig()
  const disabled = Object.entries(optional).filter(([name]) => !features.includes(name))
  const disabledClasses = disabled.flatMap(([, classes]) => classes)
  const edge = withoutClasses(allFeatures, disabledClasses)
  const dormantClasses = disabledClasses.filter((name) => own.exports?.[name]?.state !== 'deleted')

  const assetsFolder = join(folder, 'site')
  if (site === undefined) {
    rmSync(assetsFolder, { recursive: true, force: true })
  } else {
    prepareSite(site, assetsFolder)
  }

  // This comes last, so that the site's service worker does not store the dashboard.
  copyDashboard(assetsFolder)

  writeFileSync(
    join(folder, 'worker.js'),
    workerSource(folder, features, project.functions, site !== undefined) +
      dormantSource(dormantClasses),
  )

  const config = {
    name: own.name ?? project.name,
    // Both options shorten the cold start.
    minify: true,
    keep_names: false,
    ...edge,
    ...own,
    main: 'worker.js',
    compatibility_flags: mergeFlags(edge.compatibility_flags, own.compatibility_flags),
    vars: { ...edge.vars, ...own.vars },
    exports: { ...allFeatures.exports, ...own.exports },
    // Switching logs on must not switch on the invocation logs by accident, because they contain
    // access tokens.
    observability: {
      ...edge.observability,
      ...own.observability,
      logs: { invocation_logs: false, ...own.observability?.logs },
    },
    assets: site ? siteAssets(own) : ASSETS,
  }

  const path = join(folder, 'wrangler.json')
  writeFileSync(path, `${JSON.stringify(withLazyBackend(config), null, 2)}\n`)
  return { path, name: config.name, config }
}

/** Requests for the edge must reach the Worker, even if the site has a file at their path. */
function siteAssets({ assets }: WranglerConfig) {
  // `run_worker_first` is a list of paths, or true for all of them.
  const ownPaths = assets?.run_worker_first || []
  const workerFirst = ownPaths === true ? true : [...new Set([...EDGE_PATHS, ...ownPaths])]

  return { ...assets, ...ASSETS, run_worker_first: workerFirst }
}

/**
 * Has wrangler upload the backend's client as a module of its own, which the runtime compiles only
 * when it is imported. Otherwise every new isolate would parse it.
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

/** Returns the `from` clause with which a module in `folder` imports the file at `path`. */
export const importFrom = (folder: string, path: string) =>
  `from ${JSON.stringify(`./${relative(folder, path).replaceAll(sep, '/')}`)}`

/**
 * Returns the source of the Worker. If there are no files and no functions, the edge is mounted at
 * `/`.
 */
function workerSource(
  folder: string,
  features: readonly string[],
  functions: string | undefined,
  hasSite: boolean,
): string {
  const from = (path: string) => importFrom(folder, path)
  const withoutFunctions = hasSite ? 'site(edge())' : 'edge()'
  const handler = functions ? 'site(edge(), functions)' : withoutFunctions
  const parts = ['objects', ...features.map((name) => `feature-${name}`)]

  return `// Made by \`npx waypost\`. Changes are lost.
import { edge, site } ${from(join(BUILT_EDGE, 'index.js'))}
${functions ? `import functions ${from(functions)}\n` : ''}
${parts.map((part) => `export * ${from(join(BUILT_EDGE, `${part}.js`))}`).join('\n')}
export default ${handler}
`
}

/** The runtime refuses a flag together with its opposite, so the application's choice wins. */
export function mergeFlags(ours: readonly string[], theirs: readonly string[] = []): string[] {
  const flags = new Set([...ours, ...theirs])
  if (theirs.includes('global_fetch_private_origin')) {
    flags.delete('global_fetch_strictly_public')
  }

  if (theirs.includes('legacy_module_registry')) {
    flags.delete('new_module_registry')
  }

  return [...flags]
}

/**
 * Returns the source of placeholders for the classes of disabled features. Cloudflare refuses a
 * deploy that drops a class, and we do not know which features earlier deploys had.
 *
 * A placeholder has no binding, so only a leftover socket or alarm can wake it. It closes its
 * sockets, and keeps its data and its alarm for the day when the feature is enabled again.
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
  alarm() {
    return this.ctx.storage.setAlarm(Date.now() + ${DORMANT_ALARM_MS})
  }
}
${classes.map((name) => `export class ${name} extends Dormant {}`).join('\n')}
`
}

/** Reads a wrangler configuration as it is written, without wrangler's defaults. */
export async function readConfig(
  project: Project,
  config: string | undefined,
): Promise<WranglerConfig> {
  if (config === undefined) {
    return {}
  }

  const wrangler = await import(pathToFileURL(project.resolve('wrangler')).href)
  try {
    return wrangler.experimental_readRawConfig({ config }).rawConfig
  } catch (error) {
    const { message, location } = error as Error & { readonly location?: { readonly line: number } }
    throw new CommandError(
      `${config} is invalid: ${message}`,
      location ? `See line ${location.line}.` : '',
    )
  }
}

/** Reads and checks the application's wrangler configuration, which has no `main`. */
export async function readSettings(project: Project): Promise<WranglerConfig> {
  const config = project.wranglerConfig
  const settings = await readConfig(project, config)

  // To delete the data of a disabled feature, the application marks its class as deleted.
  const addsClass = Object.values(settings.exports ?? {}).some(({ state }) => state !== 'deleted')
  const ownWorkerKey = ['durable_objects', 'migrations', 'env'].find((name) => name in settings)
  const unsupportedKey = addsClass ? 'exports' : ownWorkerKey
  if (unsupportedKey !== undefined) {
    throw new CommandError(
      `${config} has \`${unsupportedKey}\`, which needs a Worker of your own.`,
      '`npx waypost init my-app --example own-worker` shows one.',
    )
  }

  const { invalidSettings } = await builtSettings()
  const problems: readonly string[] = invalidSettings(settings.vars ?? {})
  if (problems.length > 0) {
    throw new CommandError(problems.join('\n'), `Correct the vars in ${config}.`)
  }

  return settings
}
