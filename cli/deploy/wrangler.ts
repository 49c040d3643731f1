// Runs the commands of Cloudflare's wrangler that a deploy needs, and explains their failures.

import { spawnSync } from 'node:child_process'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Project } from '../project.ts'
import { CommandError } from '../terminal.ts'

/** Returns the accounts that the user can deploy to. */
export function requireLogin(project: Project): readonly { readonly id: string }[] {
  const { status, stdout, stderr } = runWrangler(project, ['whoami', '--json'], 'pipe')
  if (status === 0) {
    return JSON.parse(stdout).accounts
  }

  // wrangler fails in the same way without a network, for example, so we pass on what it says.
  throw new CommandError(
    `You are not logged in to Cloudflare, or the login could not be checked.\n${stderr}`.trim(),
    'Run `npx waypost wrangler login`, or set CLOUDFLARE_API_TOKEN. You can start with a free account, or try `--temporary` without one.',
  )
}

/**
 * Returns the names of the Worker's secrets. It throws if they cannot be listed, because generating
 * new secrets would overwrite those in use.
 */
export function listSecrets(project: Project, flags: readonly string[]): readonly string[] {
  const { status, stdout, stderr } = runWrangler(project, ['secret', 'list', ...flags], 'pipe')
  if (status === 0) {
    return (JSON.parse(stdout) as { name: string }[]).map(({ name }) => name)
  }

  // This is the first deploy.
  if (/Worker .* not found/.test(stderr)) {
    return []
  }

  // wrangler cannot prompt the user to choose an account, because we capture its output.
  if (stderr.includes('More than one account')) {
    const accountLines = stderr.match(/^.*`[\da-f]{32}`/gm)?.join('\n')
    throw new CommandError(
      `Your login has several Cloudflare accounts:\n${accountLines}`,
      'Choose one: put account_id = "…" at the top of wrangler.toml, or set CLOUDFLARE_ACCOUNT_ID.',
    )
  }

  // Each start of wrangler takes seconds, so we check the login only to explain a failure.
  if (!flags.includes('--temporary')) {
    requireLogin(project)
  }

  throw new CommandError(`Could not list the Worker's secrets, so nothing was deployed.\n${stderr}`)
}

/** Deploys the code together with its secrets, so that the edge never runs without them. */
export function upload(
  project: Project,
  flags: readonly string[],
  secrets: Record<string, string | undefined>,
): void {
  const hasNewSecrets = Object.values(secrets).some(Boolean)
  if (!hasNewSecrets) {
    return runDeploy(project, flags)
  }

  const file = join(project.ensureWorkFolder('deploy'), 'secrets.json')
  writeFileSync(file, JSON.stringify(secrets), { mode: 0o600 })

  try {
    runDeploy(project, [...flags, '--secrets-file', file])
  } finally {
    rmSync(file, { force: true })
  }
}

export function runDeploy(project: Project, flags: readonly string[]): void {
  const { status } = runWrangler(project, ['deploy', ...flags], 'inherit')
  if (status !== 0) {
    throw new CommandError('The deploy failed.', 'See the output above for the cause.')
  }
}

export function runWrangler(project: Project, args: readonly string[], output: 'inherit' | 'pipe') {
  const folder = project.findToolPackage('wrangler')
  const result = spawnSync(process.execPath, [join(folder, 'bin', 'wrangler.js'), ...args], {
    cwd: project.folder,
    stdio: ['inherit', output, output],
    encoding: 'utf8',
    env: { ...process.env, WRANGLER_HIDE_BANNER: 'true' },
  })

  if (result.error !== undefined) {
    throw new CommandError(`wrangler could not be run: ${result.error.message}`)
  }

  return result
}
