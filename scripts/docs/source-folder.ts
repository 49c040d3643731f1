// Keeps the folder from which VitePress reads the site's pages up to date.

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
import { root } from '../paths.ts'
import { assembleSite, type SiteOptions } from './site.ts'

export const TOOLS = join(root, 'docs', '.vitepress')
export const VITEPRESS = join(TOOLS, 'node_modules', 'vitepress')
const PAGES = join(TOOLS, 'pages')

/**
 * Updates VitePress's source folder, and returns whether all links are intact. Unchanged files are
 * left alone, so that they do not reload.
 */
export function writePages(options: SiteOptions): boolean {
  const { files, deadLinks } = assembleSite(options)
  mkdirSync(PAGES, { recursive: true })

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
export function watchSources(options: SiteOptions): void {
  let timer: NodeJS.Timeout | undefined
  const changed = (_: unknown, name: string | null) => {
    if (name?.startsWith('.')) {
      return
    }

    clearTimeout(timer)
    timer = setTimeout(() => writePages(options), 200)
  }

  for (const folder of ['.', ...globSync(['docs/**/', 'examples/*/'], { cwd: root })]) {
    watch(join(root, folder), changed).unref()
  }
}
