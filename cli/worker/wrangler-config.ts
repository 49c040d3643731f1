// Finds, reads and checks the application's wrangler configuration. The edge's settings are the
// `vars` in it.

import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { Unstable_RawConfig } from 'wrangler'
import { BUILT_EDGE } from '../local-edge/local-edge.ts'
import { CommandError } from '../terminal.ts'
import { findPackage, testedVersion } from '../tools.ts'

const CONFIG_FILES = ['wrangler.json', 'wrangler.jsonc', 'wrangler.toml']

export type WranglerConfig = Unstable_RawConfig & {
  /** In Vite's output, the file and the environment from which it was built. */
  readonly userConfigPath?: string
  readonly targetEnvironment?: string
}

/** Imports the edge's own functions for checking settings, from its built package. */
export const importSettingChecks = () => import(pathToFileURL(join(BUILT_EDGE, 'settings.js')).href)

export async function checkVars(vars: object = {}): Promise<void> {
  const { invalidSettings } = await importSettingChecks()
  const problems: readonly string[] = invalidSettings(vars)
  if (problems.length > 0) {
    throw new CommandError(
      `Correct the vars in your wrangler configuration:\n${problems.join('\n')}`,
    )
  }
}

/** Returns the folder of the application's wrangler. */
export function findWrangler(): string {
  const folder = findPackage('wrangler', '.')
  if (folder === undefined) {
    throw new CommandError(
      'This command needs wrangler, which is not installed here.',
      `Add wrangler@${testedVersion('wrangler')} to your application.`,
    )
  }

  return folder
}

export function loadWrangler(): typeof import('wrangler') {
  return createRequire(import.meta.url)(findWrangler())
}

/** Returns the path of the configuration that Vite has built, which `wrangler deploy` would use. */
export function findBuiltConfig(root: string): string | undefined {
  const pointer = resolve(root, '.wrangler', 'deploy', 'config.json')
  if (!existsSync(pointer)) {
    return undefined
  }

  return resolve(pointer, '..', JSON.parse(readFileSync(pointer, 'utf8')).configPath)
}

/** Returns the path of the configuration in the current folder. */
export function findOwnConfig(): string {
  const file = CONFIG_FILES.find((name) => existsSync(name))
  if (file === undefined) {
    throw new CommandError(
      `${process.cwd()} has no wrangler configuration.`,
      "Run this in your Worker's folder. `npx waypost init edge --example edge` creates one.",
    )
  }

  return resolve(file)
}

/** Writes a `ReadResult` to file descriptor 3, because wrangler may print to the other two. */
const READER_SCRIPT = `
  const [, wranglerFolder, config] = process.argv
  let result
  try {
    result = require(wranglerFolder).experimental_readRawConfig({ config })
  } catch (error) {
    result = { problem: error.message, line: error.location?.line }
  }
  require('node:fs').writeFileSync(3, JSON.stringify(result))
`

type ReadResult =
  { readonly rawConfig: WranglerConfig } | { readonly problem: string; readonly line?: number }

/**
 * Reads a configuration as it is written, without wrangler's defaults. Another process does that,
 * because Node never unloads a module, and wrangler would take a third of an idle server's memory.
 */
export function readWranglerConfig(path: string): WranglerConfig {
  const args = ['--eval', READER_SCRIPT, findWrangler(), path]
  const reader = spawnSync(process.execPath, args, {
    stdio: ['ignore', 'inherit', 'inherit', 'pipe'],
  })
  if (reader.status !== 0) {
    const ending = reader.signal ?? `code ${reader.status}`
    const problem = reader.error?.message ?? `wrangler ended with ${ending}`
    throw new CommandError(`Could not read ${path}: ${problem}`)
  }

  const result: ReadResult = JSON.parse(`${reader.output[3]}`)
  if ('problem' in result) {
    const hint = result.line === undefined ? '' : `See line ${result.line}.`
    throw new CommandError(`Could not read ${path}: ${result.problem}`, hint)
  }

  return result.rawConfig
}
