// Reads the application's wrangler configuration, and checks the settings in it.

import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { CommandError } from './command-error.ts'
import { BUILT_EDGE } from './local-edge.ts'
import type { Project } from './project.ts'

/** The keys of a wrangler configuration that decide how modules are uploaded and loaded. */
export interface ModuleSettings {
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
export const importSettingChecks = () => import(pathToFileURL(join(BUILT_EDGE, 'settings.js')).href)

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
  const keyForOwnWorker = ['durable_objects', 'migrations', 'env'].find((name) => name in settings)
  const unsupportedKey = addsClass ? 'exports' : keyForOwnWorker
  if (unsupportedKey !== undefined) {
    throw new CommandError(
      `${config} has \`${unsupportedKey}\`, which needs a Worker of your own.`,
      '`npx waypost init my-app --example own-worker` shows one.',
    )
  }

  const { invalidSettings } = await importSettingChecks()
  const problems: readonly string[] = invalidSettings(settings.vars ?? {})
  if (problems.length > 0) {
    throw new CommandError(problems.join('\n'), `Correct the vars in ${config}.`)
  }

  return settings
}
