// `npx waypost deploy`: the application, the edge and its dashboard on the developer's Cloudflare account.

import { spawnSync } from 'node:child_process'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { CommandError } from './command-error.ts'
import { newSecret } from './dev-vars.ts'
import { BUILT_EDGE, edgeConfig } from './local-edge.ts'
import type { Project } from './project.ts'

/** Every edge needs these. They must not be in a file. */
const SECRETS = ['PASS_SECRET', 'ADMIN_TOKEN']

/** `dryRun` builds and checks everything, and uploads nothing. */
export async function deploy(project: Project, dryRun: boolean): Promise<void> {
  const site = project.hasPage ? await buildPage(project) : undefined
  const config = project.hasWorker ? [] : ['--config', writeConfig(project, site)]
  const options = [...config, ...(dryRun ? ['--dry-run'] : [])]
  if (dryRun) return run(project, ['deploy', ...options])
  requireLogin(project)
  const secrets = missingSecrets(project, config)
  if (Object.keys(secrets).length === 0) return run(project, ['deploy', ...options])
  const file = join(project.ownFolder, 'secrets.json')
  mkdirSync(project.ownFolder, { recursive: true })
  writeFileSync(file, JSON.stringify(secrets), { mode: 0o600 })
  try {
    run(project, ['deploy', ...options, '--secrets-file', file])
  } finally {
    rmSync(file, { force: true })
  }
  const { ADMIN_TOKEN: token } = secrets
  if (token !== undefined)
    process.stdout.write(
      `\nYour admin token is ${token}\nKeep it: it is shown only now. It opens the page Administration of the dashboard.\n`,
    )
}

async function buildPage(project: Project): Promise<string> {
  const { createBuilder } = await project.vite()
  const builder = await createBuilder({ root: project.folder, logLevel: 'warn' }, null)
  await builder.buildApp()
  return project.builtFolder('build')
}

/** The page is at `/`, the edge at `/edge/`. Without a page, the edge is at `/`. */
function writeConfig(project: Project, site: string | undefined): string {
  const folder = project.ownFolder
  const assets = site && {
    directory: relative(folder, site),
    not_found_handling: 'single-page-application',
    run_worker_first: ['/edge', '/edge/*'],
  }
  const config = {
    name: project.name,
    main: relative(folder, join(BUILT_EDGE, 'worker.js')),
    ...edgeConfig(),
    ...(assets && { assets }),
  }
  const path = join(folder, 'wrangler.json')
  mkdirSync(folder, { recursive: true })
  writeFileSync(path, `${JSON.stringify(config, null, 2)}\n`)
  return path
}

function requireLogin(project: Project): void {
  if (wrangler(project, ['whoami', '--json'], 'pipe').status === 0) return
  throw new CommandError(
    'You are not logged in to Cloudflare.',
    'Run `npx wrangler login`, or set CLOUDFLARE_API_TOKEN. A free account is enough.',
  )
}

function missingSecrets(project: Project, config: readonly string[]): Record<string, string> {
  const { status, stdout, stderr } = wrangler(project, ['secret', 'list', ...config], 'pipe')
  const isFirstDeploy = status !== 0 && /Worker .* not found/.test(stderr)
  // New secrets would replace those of a Worker that only could not be asked.
  if (status !== 0 && !isFirstDeploy)
    throw new CommandError(`Cloudflare does not say which secrets are set.\n${stderr}`, 'Try again later.')
  const known = isFirstDeploy ? [] : (JSON.parse(stdout) as { name: string }[]).map(({ name }) => name)
  if (!known.includes('TOKEN_SECRET'))
    process.stdout.write(
      'Without the secret TOKEN_SECRET, TOKEN_JWKS_URL or an `authorize` hook, this edge is open: everyone can join its rooms.\n',
    )
  return Object.fromEntries(
    SECRETS.filter((name) => !known.includes(name)).map((name) => [name, newSecret()]),
  )
}

function run(project: Project, args: readonly string[]): void {
  if (wrangler(project, args, 'inherit').status !== 0)
    throw new CommandError('The deploy failed.', 'The lines above say why.')
}

function wrangler(project: Project, args: readonly string[], output: 'inherit' | 'pipe') {
  const folder = dirname(project.resolve('wrangler/package.json'))
  return spawnSync(process.execPath, [join(folder, 'bin', 'wrangler.js'), ...args], {
    cwd: project.folder,
    stdio: ['inherit', output, output],
    encoding: 'utf8',
    env: { ...process.env, WRANGLER_HIDE_BANNER: 'true' },
  })
}
