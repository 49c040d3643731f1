// Reads the application's wrangler configuration, and checks it. The edge's settings are the `vars`
// in it.

import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { BUILT_EDGE } from '../local-edge/local-edge.ts'
import type { Project } from '../project.ts'
import { CommandError } from '../terminal.ts'

/** The keys of a wrangler configuration that decide how modules are uploaded and loaded. */
export interface ModuleConfig {
  readonly compatibility_flags?: readonly string[]
  readonly base_dir?: string
  readonly find_additional_modules?: boolean
  readonly rules?: readonly object[]
}

/** The keys of a wrangler configuration that our commands read. It may have others. */
export interface WranglerConfig extends ModuleConfig {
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
export async function readWranglerConfig(
  project: Project,
  configPath: string | undefined,
): Promise<WranglerConfig> {
  if (configPath === undefined) {
    return {}
  }

  const wrangler = await import(pathToFileURL(project.resolveTool('wrangler')).href)
  try {
    return wrangler.experimental_readRawConfig({ config: configPath }).rawConfig
  } catch (error) {
    const { message, location } = error as Error & { readonly location?: { readonly line: number } }
    throw new CommandError(
      `${configPath} is invalid: ${message}`,
      location ? `See line ${location.line}.` : '',
    )
  }
}

/**
 * Reads and checks the configuration of an application that has no Worker of its own. Call this
 * only for such a project. worker-config.ts merges the result into the Worker that it generates.
 */
export async function readConfigForGeneratedWorker(project: Project): Promise<WranglerConfig> {
  const configPath = project.wranglerConfigPath
  const config = await readWranglerConfig(project, configPath)

  const unsupportedKey = findKeyNeedingOwnWorker(config)
  if (unsupportedKey !== undefined) {
    throw new CommandError(
      `${configPath} has \`${unsupportedKey}\`, which needs a Worker of your own.`,
      '`npx waypost init my-app --example own-worker` shows one.',
    )
  }

  const { invalidSettings } = await importSettingChecks()
  const problems: readonly string[] = invalidSettings(config.vars ?? {})
  if (problems.length > 0) {
    throw new CommandError(problems.join('\n'), `Correct the vars in ${configPath}.`)
  }

  return config
}

function findKeyNeedingOwnWorker(config: WranglerConfig): string | undefined {
  // The application cannot add classes to the generated Worker. It may only use `exports` to mark
  // those of the edge as deleted, which removes the data of a disabled feature.
  const addsClass = Object.values(config.exports ?? {}).some(({ state }) => state !== 'deleted')
  if (addsClass) {
    return 'exports'
  }

  return ['durable_objects', 'migrations', 'env'].find((key) => key in config)
}
