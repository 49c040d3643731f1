// Runs the app together with the edge in edge/. With `--production`, it builds the app first.
//
// The first run generates the secrets. The app's are in .env.local, the edge's are in
// edge/.dev.vars, and TOKEN_SECRET is in both.

import { type ChildProcess, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { parseArgs, parseEnv } from 'node:util'

const NEXT = 'node_modules/next/dist/bin/next'
const WRANGLER = 'edge/node_modules/wrangler/bin/wrangler.js'

const { values: options } = parseArgs({
  options: {
    port: { type: 'string', default: '3000' },
    'edge-port': { type: 'string', default: '8787' },
    production: { type: 'boolean' },
  },
})
const appUrl = `http://localhost:${options.port}`

/** Writes the settings into a file, and generates those of the secrets that it lacks. */
function updateFile(path: string, secrets: string[], settings: Record<string, string | undefined>) {
  const saved = existsSync(path) ? parseEnv(readFileSync(path, 'utf8')) : {}
  const generated = Object.fromEntries(
    secrets.map((name) => [name, randomBytes(32).toString('hex')]),
  )
  const values = { ...generated, ...saved, ...settings }
  const lines = Object.entries(values).map(([name, value]) => `${name}='${value}'\n`)
  writeFileSync(path, lines.join(''), { mode: 0o600 })

  return values
}

const { TOKEN_SECRET } = updateFile(
  '.env.local',
  ['TOKEN_SECRET', 'IDENTITY_SECRET', 'BETTER_AUTH_SECRET'],
  { BETTER_AUTH_URL: appUrl, NEXT_PUBLIC_EDGE: `http://localhost:${options['edge-port']}/edge` },
)
updateFile('edge/.dev.vars', ['BACKEND_SECRET'], {
  TOKEN_SECRET,
  ORIGINS: appUrl,
  DOCUMENT_WEBHOOK_URL: `${appUrl}/api/changes`,
})

const children: ChildProcess[] = []

async function run(...args: string[]): Promise<number> {
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'inherit', 'inherit'] })
  children.push(child)

  const [exitCode] = await once(child, 'exit')
  return exitCode ?? 1
}

async function runApp(): Promise<number> {
  if (!options.production) {
    return run(NEXT, 'dev', '--port', options.port)
  }

  const exitCode = await run(NEXT, 'build')
  return exitCode === 0 ? run(NEXT, 'start', '--port', options.port) : exitCode
}

// Whichever ends first takes the others with it.
process.exitCode = await Promise.race([
  run(WRANGLER, 'dev', '--cwd', 'edge', '--port', options['edge-port']),
  runApp(),
  ...['SIGINT', 'SIGTERM'].map((signal) => once(process, signal).then(() => 0)),
])
for (const child of children) {
  child.kill()
}
