// Serves the documentation site (`npm run docs`), or builds it into dist/docs
// (`npm run docs:build`). VitePress is installed on first use.
//
// DOCS_BASE is the path under which the site will be hosted, such as `/waypost/`. Links to source
// files need the repository's address, which GitHub Actions provides in GITHUB_SERVER_URL and
// GITHUB_REPOSITORY.

import { spawn } from 'node:child_process'
import {
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  rmSync,
  watch,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { assembleSite } from './docs/site.ts'
import { installFolder } from './install-folder.ts'
import { root } from './paths.ts'

const TOOLS = join(root, 'docs', '.vitepress')
const PAGES = join(TOOLS, 'pages')

/**
 * Updates VitePress's source folder, and returns whether all links are intact. Unchanged files are
 * left alone, so that they do not reload.
 */
function writePages(): boolean {
  const {
    GITHUB_SERVER_URL: server,
    GITHUB_REPOSITORY: name,
    GITHUB_SHA: commit = 'HEAD',
  } = process.env

  const repository = server && name ? { url: `${server}/${name}`, commit } : undefined
  const { files, deadLinks } = assembleSite({ repository, base: process.env.DOCS_BASE })

  for (const entry of globSync('**', { cwd: PAGES, withFileTypes: true })) {
    const path = join(entry.parentPath, entry.name)
    if (entry.isFile() && !files.has(path.slice(PAGES.length + 1).replaceAll('\\', '/'))) {
      rmSync(path)
    }
  }

  for (const [name, content] of files) {
    const path = join(PAGES, name)
    if (existsSync(path) && readFileSync(path).equals(Buffer.from(content))) {
      continue
    }

    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, content)
  }

  for (const link of deadLinks) {
    console.error(`dead link: ${link}`)
  }

  return deadLinks.length === 0
}

/**
 * Rewrites the pages shortly after a source changes. The delay lets an editor or git finish a
 * series of writes.
 */
function watchSources(): void {
  let timer: NodeJS.Timeout | undefined
  const changed = (_: unknown, name: string | null) => {
    if (name?.startsWith('.')) {
      return
    }

    clearTimeout(timer)
    timer = setTimeout(writePages, 200)
  }

  for (const folder of ['.', ...globSync(['docs/**/', 'examples/*/'], { cwd: root })]) {
    watch(join(root, folder), changed).unref()
  }
}

const [command = 'dev', ...options] = process.argv.slice(2)
mkdirSync(PAGES, { recursive: true })
if (!writePages() && command === 'build') {
  process.exit(1)
}
installFolder(TOOLS)
if (command === 'dev') {
  watchSources()
}
const vitepress = join(TOOLS, 'node_modules', 'vitepress', 'bin', 'vitepress.js')
const child = spawn(process.execPath, [vitepress, command, '..', ...options], {
  cwd: TOOLS,
  stdio: 'inherit',
})
process.on('SIGTERM', () => child.kill())
child.on('close', (status) => process.exit(status ?? 1))
