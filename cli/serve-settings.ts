// Reads and checks the settings and secrets of `npx waypost serve`. The environment overrides
// settings.env in the data folder, and both override the application's wrangler configuration.

import { appendFileSync, existsSync, readFileSync } from 'node:fs'
import { parseEnv } from 'node:util'
import { CommandError } from './command-error.ts'
import { newSecret } from './dev-vars.ts'
import { refuseIfAuthIsOnlyLocal } from './open-edge.ts'
import { say } from './output.ts'
import type { Project } from './project.ts'
import { importSettingChecks } from './wrangler-config.ts'

export type WorkerVars = Readonly<Record<string, unknown>>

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
