// wrangler runs `waypost predeploy` as its `build.command`, which both the Vite plugin and the
// configuration of a lone edge set. So a plain `wrangler deploy` gets our checks.
//
// wrangler does not say which options it was given. We therefore never contact Cloudflare, and
// leave it to `secrets.required` to stop a deploy whose secrets are missing.

import { dirname, resolve } from 'node:path'
import { ensureWorkFolder, isDevDefault, prepareDevVars } from '../dev-vars.ts'
import { findAuthSetting, productionSettings, warnOfOpenEdge } from '../open-edge.ts'
import { CommandError, say } from '../terminal.ts'
import { addEarlierReleases, readRelease } from './site.ts'
import {
  checkVars,
  findOwnConfig,
  importSettingChecks,
  loadWrangler,
  readWranglerConfig,
  type WranglerConfig,
} from './wrangler-config.ts'

const NOTICE = `Before the first deploy, \`npx waypost secrets\` creates the edge's secrets.
Cloudflare counts every request, even one that Waypost refuses. To limit your bill, see
node_modules/waypost/docs/guides/deploy.md.`

export async function predeploy(configPath = findOwnConfig()): Promise<void> {
  const command = process.env.WRANGLER_COMMAND
  if (command === 'dev' || command === 'types') {
    prepareDevVars('.')
    return
  }

  // Vite's output has only the environment that was selected. Otherwise, it could be any of them.
  const config = readWranglerConfig(configPath)
  const environments = [
    [config.targetEnvironment, config] as const,
    ...Object.entries(config.env ?? {}),
  ]
  for (const [name, environment] of environments) {
    await checkVars(environment.vars)
    await checkSecrets(environment, config.userConfigPath ?? configPath, name)
  }

  warnOfInvocationLogs(config)
  say(NOTICE)

  const release = readRelease(configPath)
  if (release !== undefined && config.assets?.directory !== undefined) {
    const site = resolve(dirname(configPath), config.assets.directory)
    addEarlierReleases(site, release, ensureWorkFolder('releases'))
  }
}

/** Throws if the edge requires logins in development, and nothing ensures that once deployed. */
async function checkSecrets(
  { vars = {}, secrets }: WranglerConfig,
  configPath: string,
  environment: string | undefined,
): Promise<void> {
  const production = productionSettings(vars, secrets?.required ?? [])
  const loaded = loadWrangler().unstable_getVarsForDev(configPath, undefined, {}, environment, true)
  const localNames = Object.keys(loaded).filter((name) => loaded[name]?.value !== '')
  const onlyLocal = localNames.filter((name) => !production[name])

  const localAuth = findAuthSetting(productionSettings({}, onlyLocal))
  if (localAuth !== undefined && findAuthSetting(production) === undefined) {
    // Once there is a list, wrangler ignores the local secrets that it omits.
    const { SETTINGS } = await importSettingChecks()
    const isSecret = (name: string) => !(name in SETTINGS) || SETTINGS[name].isSecret
    const required = new Set([
      ...(secrets?.required ?? []),
      localAuth,
      ...onlyLocal.filter(isSecret),
    ])
    const place = environment ? `the environment "${environment}" in ${configPath}` : configPath

    throw new CommandError(
      `This edge could be open to everyone, because ${localAuth} closes it only in development.`,
      `Add this to ${place}, and run \`npx waypost secrets\`:\n\n` +
        `  "secrets": { "required": ${JSON.stringify([...required])} }\n\n` +
        `If you want an open edge, remove ${localAuth} from your local settings.`,
    )
  }

  const added = onlyLocal.filter((name) => !isDevDefault(name))
  if (added.length > 0) {
    say(`A deploy does not upload your local values of ${added.join(', ')}.`)
  }

  warnOfOpenEdge(production)
}

function warnOfInvocationLogs({ observability }: WranglerConfig): void {
  const { enabled, logs } = observability ?? {}
  if ((logs?.enabled ?? enabled) && logs?.invocation_logs !== false) {
    say(
      "Warning: Cloudflare's invocation logs are on, and will record your users' access tokens and passes.\n" +
        'Set observability.logs.invocation_logs to false in your wrangler configuration.',
    )
  }
}
