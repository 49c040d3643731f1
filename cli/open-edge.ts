// Keeps an edge from being opened to everyone by accident. The setting that closes it in
// development is in .dev.vars, which neither a deploy nor `serve` uses, so it is easy to forget in
// production.

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { CLOUDFLARE_TURN_CENTS } from '../protocol/core/webrtc/paths/limits.ts'
import { DEV_VARS, readDevVars } from './dev-vars.ts'
import { CommandError, say } from './terminal.ts'

export const OPEN_EDGE_WARNING =
  'Without TOKEN_SECRET, TOKEN_JWKS_URL or an `authorize` hook, this edge is open: everyone can ' +
  'join its rooms, store mail and documents on it, and run up its bill.'

/** What the commands say about an open edge that uses Cloudflare's TURN service. */
export const OPEN_TURN_RISK = `anyone can get TURN credentials from it, and relay traffic at your expense (${CLOUDFLARE_TURN_CENTS} cents per GB)`

/** Either of these settings makes an edge require tokens. */
const AUTH_SETTINGS = ['TOKEN_SECRET', 'TOKEN_JWKS_URL']

/** Merges a Worker's settings and secrets. We cannot read a secret's value, so `true` stands in. */
export function productionSettings(
  vars: Readonly<Record<string, unknown>>,
  secretNames: readonly string[],
): Record<string, unknown> {
  return { ...vars, ...Object.fromEntries(secretNames.map((name) => [name, true])) }
}

/** Returns the name of the setting that closes an edge with these settings, if there is one. */
export function findAuthSetting(vars: Readonly<Record<string, unknown>>): string | undefined {
  return AUTH_SETTINGS.find((name) => vars[name])
}

/** Returns the name of the setting that closes the edge in development, if there is one. */
function findAuthDevVar(folder: string): string | undefined {
  return existsSync(join(folder, DEV_VARS)) ? findAuthSetting(readDevVars(folder)) : undefined
}

/**
 * Throws if the application's edge is closed in development, but would be open with the settings of
 * production. `howToSet` returns the advice for adding a setting there.
 */
export function refuseIfAuthIsOnlyLocal(
  folder: string,
  production: Readonly<Record<string, unknown>>,
  howToSet: (name: string) => string,
): void {
  // This check comes first, because an edge that runs as a system service usually has no
  // permission to read the file of development settings.
  if (findAuthSetting(production) !== undefined) {
    return
  }

  const name = findAuthDevVar(folder)
  if (name === undefined) {
    return
  }

  throw new CommandError(
    `This edge would be open to everyone, although ${name} in ${DEV_VARS} closes it in development.`,
    `${howToSet(name)} If you want an open edge, remove ${name} from ${DEV_VARS}.`,
  )
}

export function warnOfOpenEdge(production: Readonly<Record<string, unknown>>): void {
  if (findAuthSetting(production) !== undefined) {
    return
  }

  say(OPEN_EDGE_WARNING)

  if (production.TURN_KEY_ID) {
    say(`While it is open, ${OPEN_TURN_RISK}.`)
  }
}
