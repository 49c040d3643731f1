// What `npx waypost deploy` tells the developer about costs and risky settings. None of these
// warnings stops a deploy.

import { DEV_VARS, listAddedDevVars } from './dev-vars.ts'
import { findAuthDevVar, findAuthSetting } from './open-edge.ts'
import { say } from './output.ts'
import type { Project } from './project.ts'
import { OPEN_TURN_RISK } from './turn-risk.ts'
import type { WranglerConfig } from './wrangler-config.ts'

/**
 * These numbers come from https://developers.cloudflare.com/durable-objects/platform/pricing/ in
 * December 2026.
 */
export const COST_NOTICE = `
What this can cost
  A free account gives all its Workers together 100,000 requests, 100,000 Durable Object requests and 100,000 written rows a day.
  When one of these is used up, the edge fails until 00:00 UTC. A paid account is billed for the excess instead.
  Waypost limits what clients can store, but Cloudflare counts every request, even one that Waypost refuses.
  Only Cloudflare's own controls can limit that:
    Spending limits, on a paid account     https://developers.cloudflare.com/workers/platform/spend-management/
                                           https://developers.cloudflare.com/durable-objects/platform/spend-management/
    Rate limiting rules, on your domain    https://developers.cloudflare.com/waf/rate-limiting-rules/
  Spending limits do not cover stored data, or messages on open WebSockets. Rate limiting rules do not cover workers.dev.`

/** Warns if the deployed Worker's vars and secrets let everyone in without an access token. */
export function warnOfOpenEdge(
  deployedVarsAndSecrets: Readonly<Record<string, unknown>>,
  setTokenSecretCommand: string,
): void {
  if (findAuthSetting(deployedVarsAndSecrets) !== undefined) {
    return
  }

  say(
    '\nWithout the secret TOKEN_SECRET, TOKEN_JWKS_URL or an `authorize` hook, this edge is open: everyone can join its rooms,\n' +
      `store mail and documents on it, and use up its daily budgets. To close it: ${setTokenSecretCommand}\n` +
      'Then deploy again, which disconnects everyone who is still inside.',
  )

  if (deployedVarsAndSecrets.TURN_KEY_ID) {
    say(`While it is open, ${OPEN_TURN_RISK}.`)
  }
}

export function warnOfInvocationLogs({ observability }: WranglerConfig): void {
  const { enabled, logs } = observability ?? {}
  const hasLogs = logs?.enabled ?? enabled
  if (hasLogs && logs?.invocation_logs !== false) {
    say(
      "Warning: Cloudflare's invocation logs are on, and will record your users' access tokens and passes.\n" +
        'Set observability.logs.invocation_logs to false in your wrangler configuration.\n',
    )
  }
}

/** Warns of secrets that the application has in development, but that the deployed Worker lacks. */
export function warnOfLocalSecrets(
  project: Project,
  deployedSecretNames: readonly string[],
  setSecretCommand: string,
): void {
  const names = listAddedDevVars(project.folder).filter(
    (name) => !deployedSecretNames.includes(name),
  )
  if (names.length > 0) {
    say(
      `\nA deploy does not upload ${DEV_VARS}, which sets ${names.join(', ')}.\n` +
        `If the deployed Worker needs one of these, run: ${setSecretCommand}`,
    )
  }
}

/**
 * Warns if the edge requires access tokens in development, but may not once it is deployed. This is
 * for a dry run, which does not contact Cloudflare, and so knows only the Worker's vars.
 */
export function warnIfAuthIsOnlyLocal(
  project: Project,
  vars: Readonly<Record<string, unknown>>,
): void {
  const name = findAuthDevVar(project.folder)
  if (name !== undefined && findAuthSetting(vars) === undefined) {
    say(
      `\nWarning: ${name} in ${DEV_VARS} closes this edge only in development.\n` +
        "A dry run cannot see the Worker's secrets. Without TOKEN_SECRET or TOKEN_JWKS_URL\n" +
        'among them, the edge would be open to everyone, so a real deploy will stop.',
    )
  }
}
