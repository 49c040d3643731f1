// Manages .dev.vars, which holds the settings and secrets of the local edge. wrangler reads the
// file too, and git ignores it. The secrets are generated once, so that passes survive a restart.

import { randomBytes } from 'node:crypto'
import {
  appendFileSync,
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { parseEnv } from 'node:util'
import { CommandError, say } from './terminal.ts'

export const DEV_VARS = '.dev.vars'

/** 32 random bytes in base64url, which needs no quotes in a file or a shell. */
export const newSecret = () => randomBytes(32).toString('base64url')

const DEFAULTS: Readonly<Record<string, () => string>> = {
  PASS_SECRET: newSecret,
  ADMIN_TOKEN: newSecret,
  NETWORK_VIEW: () => 'open',
  REPORT_EVERY_MS: () => '5000',
}

/**
 * Adds any missing settings without changing existing ones, and returns whether it added any.
 * `secrets` names extra secrets to generate.
 */
export function ensureDevVars(folder: string, secrets: readonly string[] = []): boolean {
  const path = join(folder, DEV_VARS)
  const text = readIfExists(path)

  const generators = {
    ...DEFAULTS,
    ...Object.fromEntries(secrets.map((name) => [name, newSecret])),
  }
  const isSet = (name: string) => new RegExp(`^\\s*(?:export\\s+)?${name}\\s*=`, 'm').test(text)
  const missing = Object.entries(generators).filter(([name]) => !isSet(name))
  if (missing.length === 0) {
    return false
  }

  const lines = missing.map(([name, generate]) => `${name}=${generate()}`)
  if (text === '') {
    lines.unshift('# Settings of the local edge. Delete this file for new secrets.')
  }

  appendFileSync(path, textToAppend(text, lines), { mode: 0o600 })
  chmodSync(path, 0o600) // An existing file keeps its mode when it is appended to.
  ignoreInGit(folder, [DEV_VARS])

  return true
}

/** Adds those of the names to the folder's .gitignore that it does not list yet. */
export function ignoreInGit(folder: string, names: readonly string[]): void {
  const path = join(folder, '.gitignore')
  const text = readIfExists(path)

  // `/dist`, `dist/` and `dist*` all count as `dist`.
  const ignored = text.split(/\r?\n/).map((line) => line.replace(/^\/|[/*]$/g, ''))
  const missing = names.filter((name) => !ignored.includes(name))
  if (missing.length > 0) {
    appendFileSync(path, textToAppend(text, missing))
  }
}

/** Creates a folder for Waypost's other local files, which git ignores too. */
export function ensureWorkFolder(name: 'releases' | 'serve'): string {
  const path = join('.waypost', name)
  mkdirSync(path, { recursive: true })
  writeFileSync(join('.waypost', '.gitignore'), '*\n')

  return path
}

function readIfExists(path: string): string {
  return existsSync(path) ? readFileSync(path, 'utf8') : ''
}

/** Returns what to append to `text` to add these lines. Its own last line may be unfinished. */
function textToAppend(text: string, lines: readonly string[]): string {
  const lineBreak = text === '' || text.endsWith('\n') ? '' : '\n'
  return `${lineBreak}${lines.join('\n')}\n`
}

export function readDevVars(folder: string): Record<string, string> {
  const path = join(folder, DEV_VARS)
  try {
    return parseEnv(readFileSync(path, 'utf8')) as Record<string, string>
  } catch (error) {
    throw new CommandError(
      `Could not read ${path}: ${(error as Error).message}`,
      'Let this user read the file. On a server, set TOKEN_SECRET instead, or delete the file if ' +
        'you want an edge that is open to everyone.',
    )
  }
}

export const isDevDefault = (name: string) => name in DEFAULTS

/**
 * Adds our defaults to the file, and returns their values. It does nothing if the application keeps
 * its secrets in .env, which wrangler would ignore as soon as there is a .dev.vars.
 */
export function prepareDevVars(folder: string): Record<string, string> {
  const files = readdirSync(folder)
  const usesDotEnv = files.some((name) => /^\.env(?!\.example)(\.|$)/.test(name))
  if (usesDotEnv && !files.includes(DEV_VARS)) {
    return {}
  }

  if (ensureDevVars(folder)) {
    say(`The local edge's ADMIN_TOKEN is in ${DEV_VARS}, which .gitignore keeps out of git.`)
  }

  const entries = Object.entries(readDevVars(folder))
  return Object.fromEntries(entries.filter(([name]) => isDevDefault(name)))
}
