// Tests that `deploy` and `serve` refuse to publish a server's code, which can contain secrets.

import { spawnSync } from 'node:child_process'
import { globSync, mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { writeFiles } from '../../../cli/examples.ts'
import { Project } from '../../../cli/project.ts'
import { dist } from '../../../scripts/paths.ts'

type Files = Readonly<Record<string, string>>

const PAGE = '<h1>Hello</h1>'
const SERVER = "export const key = 'made-up-secret'"
/** Ends a `serve` that has failed to refuse. */
const COMMAND_TIMEOUT_MS = 60_000

/** Like SvelteKit, this app has Vite's `outDir` name the server's bundle. */
const SERVER_APP = {
  'api.js': SERVER,
  'vite.config.mjs': "export default { build: { ssr: 'api.js' } }",
}

/** This app builds its server into the folder of its page, under a name that reveals nothing. */
const MIXED_APP = {
  'index.html': PAGE,
  'api.js': SERVER,
  'vite.config.mjs': `export default {
    builder: {},
    environments: { api: { build: { outDir: 'dist/api', rollupOptions: { input: 'api.js' } } } },
  }`,
}

/** The app is inside the repository, so that it finds our Vite and wrangler. */
function createApp(files: Files): string {
  const folder = mkdtempSync(join(dist, 'static-site-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  writeFiles(folder, new Map(Object.entries(files)))

  return folder
}

function expectRefusal(command: string, files: Files, reason: string): void {
  const cwd = createApp(files)
  const args = [join(dist, 'cli/index.js'), ...command.split(' ')]
  const { status, stderr } = spawnSync(process.execPath, args, { cwd, timeout: COMMAND_TIMEOUT_MS })

  expect(`${stderr}`).toContain(`is not a static site, because ${reason}`)
  expect(status).toBe(1)
  expect(globSync('.waypost/**/site', { cwd })).toEqual([])
}

it.each([
  ['deploy --dry-run', 'only a server', SERVER_APP],
  ['deploy --dry-run', 'a page and a server', MIXED_APP],
  ['serve', 'a page and a server', MIXED_APP],
])('`%s` refuses an app of which Vite builds %s', (command, _, files) => {
  expectRefusal(command, files, 'Vite has built code for a server')
})

it.each(['deploy out --dry-run', 'serve out'])(
  '`%s` refuses a folder without a page',
  (command) => {
    expectRefusal(command, { 'out/index.js': SERVER }, 'it has no index.html')
  },
)

it.each(['_worker.js', '_worker.js/index.js', 'server.cjs', 'server/entry.mjs'])(
  '`deploy` refuses a folder that has %s beside its page',
  (file) => {
    const files = { 'out/index.html': PAGE, [`out/${file}`]: SERVER }
    expectRefusal('deploy out --dry-run', files, file.split('/')[0]!)
  },
)

it('accepts a site that has a page about servers', async () => {
  const folder = createApp({ 'index.html': PAGE, 'public/server/index.html': PAGE })
  expect(await new Project(folder).buildStaticSite(undefined)).toBe(join(folder, 'dist'))
})
