// Writes the Worker that `npx waypost serve` runs, and builds workerd's configuration for it. It
// wraps the application's own Worker, or else a generated one.

import { cpSync, rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { copyDashboard } from './assets.ts'
import { addEarlierReleases } from './earlier-releases.ts'
import { BUILT_EDGE } from './local-edge.ts'
import type { Project } from './project.ts'
import type { WorkerVars } from './serve-settings.ts'
import { writeWorker } from './worker-config.ts'
import { importSpecifier } from './worker-source.ts'
import {
  readConfigForGeneratedWorker,
  readWranglerConfig,
  type WranglerConfig,
} from './wrangler-config.ts'

/**
 * workerd stores objects under the Worker's name. It is fixed, so that renaming the application
 * does not make its data disappear.
 */
const WORKER_NAME = 'waypost'

/**
 * Keys of a wrangler configuration that only concern Cloudflare's service. workerd itself names any
 * other key that it cannot honour.
 */
const CLOUDFLARE_ONLY =
  /^(account_id|cache|dev|env|keep_names|keep_vars|limits|logpush|minify|observability|placement|preview_urls|routes?|upload_source_maps|workers_dev)$/

/** A configuration in the subset of wrangler's format that workerd understands. */
export interface ServeConfig {
  readonly vars: WorkerVars
  readonly kv_namespaces?: readonly object[]
  readonly d1_databases?: readonly object[]
  readonly r2_buckets?: readonly object[]
  readonly [otherKey: string]: unknown
}

interface WorkerInputs {
  /** Where the Worker's files are written. */
  readonly workFolder: string
  /** The folder of the built site, if there is one. */
  readonly site: string | undefined
  readonly overrides: WorkerVars
  /** The value of `--proxy`. */
  readonly proxy: string
}

/** Writes the Worker's files, and returns its configuration. */
export async function prepareWorker(project: Project, inputs: WorkerInputs): Promise<ServeConfig> {
  const { workFolder, overrides, proxy } = inputs
  const { config, entryPoint } = project.hasOwnWorker
    ? await prepareOwnWorker(project, inputs)
    : await generateWorker(project, inputs)

  // The entry point wraps the Worker, so that it sees the real address of each client.
  const workerModule = importSpecifier(workFolder, entryPoint)
  const wrapperModule = importSpecifier(workFolder, join(BUILT_EDGE, 'self-hosted.js'))
  const mainLines = [
    `import { selfHosted } from ${wrapperModule}`,
    `import worker from ${workerModule}`,
    `export * from ${workerModule}`,
    `export default selfHosted(worker, ${JSON.stringify(proxy)})`,
  ]
  writeFileSync(join(workFolder, 'main.js'), `${mainLines.join('\n')}\n`)

  const vars: WorkerVars = { ...config.vars, ...overrides, SELF_HOSTED: 'true' }
  const supported = Object.entries(config).filter(([key]) => !CLOUDFLARE_ONLY.test(key))

  return {
    ...Object.fromEntries(supported),
    name: WORKER_NAME,
    main: 'main.js',
    // Of everything under this key, workerd gets only the bindings.
    durable_objects: { bindings: config.durable_objects?.bindings },
    vars,
  }
}

interface PreparedWorker {
  readonly config: Pick<WranglerConfig, 'vars' | 'durable_objects'> & { readonly assets: unknown }
  readonly entryPoint: string
}

async function prepareOwnWorker(project: Project, inputs: WorkerInputs): Promise<PreparedWorker> {
  const appConfig = await readWranglerConfig(project, project.wranglerConfigPath)

  return {
    config: { ...appConfig, assets: ownWorkerAssets(project, appConfig, inputs) },
    entryPoint: resolve(project.folder, appConfig.main as string),
  }
}

async function generateWorker(
  project: Project,
  { workFolder, site, overrides }: WorkerInputs,
): Promise<PreparedWorker> {
  const appConfig = await readConfigForGeneratedWorker(project)

  // This setting decides which classes the Worker exports, so its override must apply already.
  const vars = { ...appConfig.vars, FEATURES: overrides.FEATURES ?? appConfig.vars?.FEATURES ?? '' }
  const { runtimeConfig: config } = await writeWorker(project, workFolder, site, {
    ...appConfig,
    name: WORKER_NAME,
    vars,
  })

  // Tabs that were opened before this start still load the files of earlier releases of the site.
  // We serve those too, and archive this release's files for the next start.
  const directory = join(workFolder, 'site')
  const release = addEarlierReleases(directory, join(workFolder, 'releases'))
  release.record()

  return {
    config: { ...config, assets: { ...config.assets, directory } },
    entryPoint: resolve(workFolder, config.main),
  }
}

/** Adds the dashboard to a copy of the Worker's assets, because the original may be read-only. */
function ownWorkerAssets(
  project: Project,
  { assets }: WranglerConfig,
  { workFolder, site }: WorkerInputs,
): WranglerConfig['assets'] {
  const original = site ?? assets?.directory
  if (original === undefined) {
    return undefined
  }

  const directory = join(workFolder, 'site')
  rmSync(directory, { recursive: true, force: true })
  cpSync(project.requireSiteFolder(original), directory, { recursive: true, dereference: true })
  copyDashboard(directory)

  return { ...assets, directory }
}
