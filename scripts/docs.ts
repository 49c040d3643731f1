// Serves the documentation site (`npm run docs`), or builds it into dist/docs
// (`npm run docs:build`). VitePress is installed on first use.
//
// DOCS_BASE is the path under which the site will be hosted, such as `/waypost/`. Links to source
// files need the repository's address, which GitHub Actions provides in GITHUB_SERVER_URL and
// GITHUB_REPOSITORY.

import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { TOOLS, VITEPRESS, watchSources, writePages } from './docs/source-folder.ts'
import { installFolder } from './install-folder.ts'

const {
  DOCS_BASE: base,
  GITHUB_SERVER_URL: server,
  GITHUB_REPOSITORY: name,
  GITHUB_SHA: commit = 'HEAD',
} = process.env

const repository = server && name ? { url: `${server}/${name}`, commit } : undefined
const site = { base, repository }

const [command = 'dev', ...options] = process.argv.slice(2)
if (!writePages(site) && command === 'build') {
  process.exit(1)
}
installFolder(TOOLS)
if (command === 'dev') {
  watchSources(site)
}
const vitepress = join(VITEPRESS, 'bin', 'vitepress.js')
const child = spawn(process.execPath, [vitepress, command, '..', ...options], {
  cwd: TOOLS,
  stdio: 'inherit',
})
process.on('SIGTERM', () => child.kill())
child.on('close', (status) => process.exit(status ?? 1))
