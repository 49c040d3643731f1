// Writes the Worker that `npx waypost serve` runs, and builds workerd's configuration for it. It
// wraps the application's own Worker, or else a generated one.

import { appendFileSync, cpSync, existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { parseEnv } from 'node:util'
import { newSecret } from '../dev-vars.ts'
import { BUILT_EDGE } from '../local-edge/local-edge.ts'
import { refuseIfAuthIsOnlyLocal } from '../open-edge.ts'
import type { Project } from '../project.ts'
import { CommandError, say } from '../terminal.ts'
import { copyDashboard } from '../worker/assets.ts'
import { addEarlierReleases } from '../worker/site.ts'
import { importSpecifier, writeWorker } from '../worker/worker-config.ts'
import {
  importSettingChecks,
  readConfigForGeneratedWorker,
  readWranglerConfig,
  type WranglerConfig,
} from '../worker/wrangler-config.ts'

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

// ---- settings and secrets -----------------------------------------------------------------------

// The environment overrides settings.env in the data folder, and both override the application's
// wrangler configuration.

type WorkerVars = Readonly<Record<string, unknown>>

const GENERATED_SECRETS = ['PASS_SECRET', 'ADMIN_TOKEN']

/**
 * Resolves to the contents of the settings file, overridden by the environment. On a server's first
 * start, it also adds new secrets to that file.
 */
export async function prepareOverrides(
  file: string,
  { isCluster }: { readonly isCluster: boolean },
): Promise<WorkerVars> {
  const fromEnvironment = await readEnvironment()
  ensureSecrets(file, fromEnvironment, { isCluster })

  const fromFile = readEnvFile(file)
  const overrides = { ...fromFile, ...fromEnvironment }

  for (const name of Object.keys(fromFile)) {
    if (fromFile[name] !== overrides[name]) {
      say(`${name} in ${file} is ignored, because the environment sets it too.`)
    }
  }

  return overrides
}

/** Returns the environment variables that are meant for the Worker. */
async function readEnvironment(): Promise<WorkerVars> {
  const { SETTINGS } = await importSettingChecks()

  // The rest of the environment is withheld from the Worker, because it includes the keys to the
  // cluster and its bucket. WAYPOST_VARS lists further names that the application needs.
  const names = [
    ...Object.keys(SETTINGS),
    'IDENTITY_SECRET',
    ...(process.env.WAYPOST_VARS?.match(/\w+/g) ?? []),
  ]

  return Object.fromEntries(Object.entries(process.env).filter(([name]) => names.includes(name)))
}

function readEnvFile(file: string) {
  return existsSync(file) ? parseEnv(readFileSync(file, 'utf8')) : {}
}

/** Appends the secrets to the settings file that neither it nor the environment has. */
function ensureSecrets(
  file: string,
  fromEnvironment: WorkerVars,
  { isCluster }: { readonly isCluster: boolean },
): void {
  const fromFile = readEnvFile(file)
  const missing = GENERATED_SECRETS.filter((name) => !(name in fromFile || name in fromEnvironment))
  if (missing.length === 0) {
    return
  }

  if (isCluster) {
    throw new CommandError(
      `All nodes of a cluster need the same ${missing.join(' and ')}, so one node cannot create them.`,
      "Create each once with `openssl rand -base64 32`, and put it in every node's environment.",
    )
  }

  const lines = missing.map((name) => `${name}=${newSecret()}\n`)
  appendFileSync(file, `\n${lines.join('')}`, { mode: 0o600, flush: true })
  say(`Created ${missing.join(' and ')} in ${file}.`)
}

/** Throws if a setting is invalid, or if the edge would be open to everyone by accident. */
export async function checkSettings(
  project: Project,
  vars: WorkerVars,
  settingsFile: string,
): Promise<void> {
  const where = `in ${settingsFile} or in the environment`

  const { selfHostingProblems } = await importSettingChecks()
  const problems: readonly string[] = selfHostingProblems(vars)
  if (problems.length > 0) {
    throw new CommandError(problems.join('\n'), `Correct this ${where}.`)
  }

  refuseIfAuthIsOnlyLocal(project.folder, vars, (name) => `Set ${name} ${where}.`)
}
