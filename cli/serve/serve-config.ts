// Writes the Worker that `npx waypost serve` runs, and builds workerd's configuration for it. It
// wraps the Worker that `wrangler deploy` would upload.

import { appendFileSync, cpSync, existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join, relative, resolve, sep } from 'node:path'
import { parseEnv } from 'node:util'
import { newSecret } from '../dev-vars.ts'
import { BUILT_EDGE } from '../local-edge/local-edge.ts'
import { refuseIfAuthIsOnlyLocal } from '../open-edge.ts'
import { CommandError, say } from '../terminal.ts'
import { addEarlierReleases, readRelease, withholdDotfiles } from '../worker/site.ts'
import { importSettingChecks, readWranglerConfig } from '../worker/wrangler-config.ts'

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
/** Keys for wrangler's bundler and checks, and the notes that Vite leaves in its output. */
const TOOLS_ONLY =
  /^(base_dir|build|configPath|definedEnvironments|find_additional_modules|jsx_\w+|no_bundle|python_modules|secrets|targetEnvironment|topLevelName|userConfigPath)$/

/** A configuration in the subset of wrangler's format that workerd understands. */
export interface ServeConfig {
  readonly vars: WorkerVars
  readonly assets?: { readonly run_worker_first?: boolean | readonly string[] }
  readonly kv_namespaces?: readonly object[]
  readonly d1_databases?: readonly object[]
  readonly r2_buckets?: readonly object[]
  readonly [otherKey: string]: unknown
}

interface WorkerInputs {
  /** Where the Worker's files are written. */
  readonly workFolder: string
  readonly overrides: WorkerVars
  /** The value of `--proxy`. */
  readonly proxy: string
}

/** Writes the Worker's files, and returns its configuration. */
export function prepareWorker(configPath: string, inputs: WorkerInputs): ServeConfig {
  const { workFolder, overrides, proxy } = inputs
  const config = readWranglerConfig(configPath)
  const { main, assets, durable_objects, rules, secrets } = config
  if (main === undefined || !durable_objects?.bindings?.some(({ name }) => name === 'ROOMS')) {
    throw new CommandError(
      `${configPath} does not have the edge's bindings.`,
      'Run `vite build` first, with waypost() among its plugins.',
    )
  }

  const missing = secrets?.required?.filter((name) => !overrides[name]) ?? []
  if (missing.length > 0) {
    throw new CommandError(
      `Your wrangler configuration requires ${missing.join(', ')}.`,
      'Set each of them in settings.env in the data folder.',
    )
  }

  // The entry point wraps the Worker, so that it sees the real address of each client.
  const workerModule = importSpecifier(workFolder, resolve(dirname(configPath), main))
  const wrapperModule = importSpecifier(workFolder, join(BUILT_EDGE, 'self-hosted.js'))
  const mainLines = [
    `import { selfHosted } from ${wrapperModule}`,
    `import worker from ${workerModule}`,
    `export * from ${workerModule}`,
    `export default selfHosted(worker, ${JSON.stringify(proxy)})`,
  ]
  writeFileSync(join(workFolder, 'main.js'), `${mainLines.join('\n')}\n`)

  const vars: WorkerVars = { ...config.vars, ...overrides, SELF_HOSTED: 'true' }
  const adapted = {
    ...config,
    assets: assets?.directory && {
      ...assets,
      directory: copySite(configPath, assets.directory, workFolder),
    },
    // workerd bundles all scripts into one.
    rules: rules?.filter(({ type }) => type !== 'ESModule'),
  }
  const supported = Object.entries(adapted).filter(
    ([key, value]) => !CLOUDFLARE_ONLY.test(key) && !TOOLS_ONLY.test(key) && !isEmpty(value),
  )

  return {
    ...Object.fromEntries(supported),
    name: WORKER_NAME,
    main: 'main.js',
    // Of everything under this key, workerd gets only the bindings.
    durable_objects: { bindings: durable_objects.bindings },
    vars,
  }
}

/** Vite's output has an empty list for every kind of binding that the application does not use. */
function isEmpty(value: unknown): boolean {
  return value instanceof Object ? Object.values(value).every(isEmpty) : value === undefined
}

/** Returns the quoted specifier with which a module in `folder` imports the file at `path`. */
function importSpecifier(folder: string, path: string): string {
  return JSON.stringify(`./${relative(folder, path).replaceAll(sep, '/')}`)
}

/** Returns a copy of the site with its earlier releases, because the original may be read-only. */
function copySite(configPath: string, original: string, workFolder: string): string {
  const copy = join(workFolder, 'site')
  rmSync(copy, { recursive: true, force: true })
  cpSync(resolve(dirname(configPath), original), copy, { recursive: true, dereference: true })
  addEarlierReleases(copy, readRelease(configPath) ?? [], join(workFolder, 'releases'))
  withholdDotfiles(copy) // The site need not have been built with our plugin.

  return copy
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
export async function checkSettings(vars: WorkerVars, settingsFile: string): Promise<void> {
  const where = `in ${settingsFile} or in the environment`

  const { selfHostingProblems } = await importSettingChecks()
  const problems: readonly string[] = selfHostingProblems(vars)
  if (problems.length > 0) {
    throw new CommandError(problems.join('\n'), `Correct this ${where}.`)
  }

  refuseIfAuthIsOnlyLocal('.', vars, (name) => `Set ${name} ${where}.`)
}
