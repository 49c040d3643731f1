// `npm run deploy:try` deploys this repository to a temporary Cloudflare account, and runs the
// doctor against the new edge. It needs no login, and leaves the user's own account alone.

import { spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { doctor } from '../cli/features/doctor/index.ts'
import { CommandError, say } from '../cli/terminal.ts'
import { root } from './paths.ts'

/** wrangler stores the temporary account here, and reuses it until it expires. */
const folder = join(root, '.wrangler', 'deploy-try')
const LOGIN_VARIABLE = /^(?:CLOUDFLARE|CF)_(?:API_TOKEN|API_KEY|EMAIL|ACCOUNT_ID)$/

/** Returns the address of the deployed edge. */
function deploy(): string {
  const outputFile = join(folder, 'output.jsonl')
  mkdirSync(folder, { recursive: true })
  rmSync(outputFile, { force: true })

  // wrangler refuses `--temporary` if it finds a login, in the environment or in its usual folder.
  const variables = Object.entries(process.env).filter(([name]) => !LOGIN_VARIABLE.test(name))
  const env = {
    ...Object.fromEntries(variables),
    XDG_CONFIG_HOME: folder,
    WRANGLER_OUTPUT_FILE_PATH: outputFile,
  }

  const wrangler = join(root, 'node_modules', 'wrangler', 'bin', 'wrangler.js')
  const { status, error } = spawnSync(process.execPath, [wrangler, 'deploy', '--temporary'], {
    cwd: root,
    env,
    stdio: 'inherit',
  })
  if (status !== 0) {
    const hint = error?.message ?? 'See the output above for the cause.'
    throw new CommandError('The step "Deploy" failed.', hint)
  }

  const events: { type: string; targets?: string[] }[] = readFileSync(outputFile, 'utf8')
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line))
  const targets = events.find(({ type }) => type === 'deploy')?.targets
  const address = targets?.find((target) => target.startsWith('https://'))
  if (address === undefined) {
    throw new CommandError(
      'The step "Deploy" failed: the Worker has no address at workers.dev.',
      'Remove `workers_dev = false` and any routes from wrangler.toml.',
    )
  }

  return address
}

try {
  const address = deploy()
  say('\nCloudflare deletes the account after an hour, unless you open the claim URL above.')
  say('Keep that URL private. The report below contains no secrets.\n')
  await doctor(address, { isNew: true })
  process.exit()
} catch (error) {
  if (!(error instanceof CommandError)) {
    throw error
  }

  process.stderr.write(`\n${error.message}\n${error.hint}\n`)
  process.exit(1)
}
