// Assembles the pages of the documentation site from the repository's Markdown.
//
// The Markdown is written to be read as it is, in the repository or in the npm package, so it links
// freely to files outside docs/. On the site, each such link becomes one of three things:
//
// - Markdown that the documentation links to, such as SECURITY.md, becomes a page under /project/.
// - Each example becomes a page that shows all of its files.
// - Any other file is linked in the repository if its address is known. Otherwise only the link's
//   text remains.

import { existsSync, globSync, readFileSync, statSync } from 'node:fs'
import { join, posix } from 'node:path'
import { root } from '../paths.ts'
import { type SectionLinks, siteHeader } from '../site-header.ts'
import { append, CONTENTS, type Section, sectionsOf } from './contents.ts'
import { anchorsOf, codeBlock, headingsOf, mapLinks, slugOf } from './markdown.ts'

export interface SiteOptions {
  readonly repository?: { readonly url: string; readonly commit: string } | undefined
  /** The path under which the site is hosted. */
  readonly base?: string | undefined
  /** What the header links to. By default, the documentation is hosted alone. */
  readonly sections?: SectionLinks
}

export interface Site {
  /** The contents of VitePress's source folder, by path. */
  readonly files: ReadonlyMap<string, string | Uint8Array>
  readonly deadLinks: readonly string[]
  /** The pages in docs/ that the table of contents lacks. The sidebar shows them nevertheless. */
  readonly unlisted: readonly string[]
}

const HOME = 'docs/index.md'
const IMAGE = /\.(?:png|jpe?g|gif|webp|svg)$/
const CODE = '**/*.{ts,tsx,js,jsx,html,css,json,jsonc}'

const read = (path: string) => readFileSync(join(root, path), 'utf8')
const find = (pattern: string, folder = '.') =>
  globSync(pattern, { cwd: join(root, folder), exclude: ['**/node_modules', '**/dist'] })
    .map((path) => path.replaceAll('\\', '/'))
    .sort()
const titleOf = (markdown = '') => headingsOf(markdown)[0] ?? ''

/** Returns the path of a page on the site, given its path in the repository. */
function routeOf(path: string): string {
  if (path === CONTENTS) {
    return 'contents.md'
  }

  const route = /^(?:docs|examples)\//.test(path) ? path.replace(/^docs\//, '') : `project/${path}`
  return route.replace(/README\.md$/, 'index.md').toLowerCase()
}

/** Returns the repository path and the anchor that a link on the page `from` refers to. */
function resolve(from: string, target: string): { path: string; anchor: string | undefined } {
  const [file, anchor] = target.split('#')
  return { path: file ? posix.join(posix.dirname(from), file).replace(/\/$/, '') : from, anchor }
}

/** Shows an example's files, starting with its main script. */
function examplePage(name: string): string {
  const folder = `examples/${name}`
  const rank = (file: string) =>
    [/^main\./, /\.[jt]sx?$/, /\.html$/, /./].findIndex((it) => it.test(file))
  const files = find(CODE, folder)
    .filter((file) => file !== 'package-lock.json')
    .sort((a, b) => rank(a) - rank(b))
  const commands = `npx waypost init my-app --example ${name}\ncd my-app\nnpm run dev`
  const [picture] = find(`docs/images/examples/${name}.*`)

  return [
    `# ${name}`,
    ...(picture ? [`![A screenshot of the ${name} example](../${picture})`] : []),
    ...(name !== 'shared'
      ? [
          'To create your own copy of this example and run it:',
          codeBlock('sh', commands),
          '`init` also copies the [shared files](shared) that it uses into your app.',
        ]
      : ['The [examples](README.md) have these files in common.']),
    ...files.flatMap((file) => [
      `## ${file}`,
      codeBlock(posix.extname(file).slice(1), read(`${folder}/${file}`)),
    ]),
  ].join('\n\n')
}

/**
 * Returns the Markdown of every page, by its path in the repository. An example's page is named
 * after its folder.
 */
function collectPages(own: readonly string[], examples: readonly string[]): Map<string, string> {
  const pages = new Map([...own, 'examples/README.md'].map((path) => [path, read(path)]))
  for (const [from, markdown] of [...pages]) {
    mapLinks(markdown, (target) => {
      const { path } = resolve(from, target)
      const page = [path, `${path}/README.md`].find(
        (it) => it.endsWith('.md') && existsSync(join(root, it)),
      )
      if (page && !pages.has(page)) {
        pages.set(page, read(page))
      }

      return target
    })
  }

  for (const name of examples) {
    pages.set(`examples/${name}.md`, examplePage(name))
  }

  return pages
}

/**
 * Returns the page that shows a file or folder, with the anchor of the file if the page shows
 * several.
 */
function pageOf(
  path: string,
  pages: ReadonlyMap<string, string>,
): [page?: string, anchor?: string] {
  const page = [path, `${path}/README.md`].find((it) => pages.has(it))
  if (page) {
    return [page]
  }

  const [, example, file] = /^(examples\/[^/]+)(?:\/(.+))?$/.exec(path) ?? []
  if (!pages.has(`${example}.md`)) {
    return []
  }

  return file ? [`${example}.md`, slugOf(file)] : [`${example}.md`]
}

/**
 * Writes the index that language models look for (https://llmstxt.org). It links to the Markdown of
 * each page.
 */
function llmsIndex(sections: readonly Section[], base: string): string {
  const { description } = JSON.parse(read('package.json'))
  const lists = sections.map(({ title, entries }) => {
    const lines = entries.map(
      (entry) =>
        `- [${entry.title}](${base}${routeOf(entry.path)})${entry.summary && `: ${entry.summary}`}`,
    )

    return `## ${title}\n\n${lines.join('\n')}\n`
  })

  return [`# Waypost\n\n> ${description}\n`, ...lists].join('\n')
}

export function assembleSite(options: SiteOptions = {}): Site {
  const { repository } = options
  const own = find('docs/**/*.md').filter((path) => !path.startsWith('docs/decisions/'))
  const examples = [...new Set(find(`examples/*/${CODE}`).map((path) => path.split('/')[1] ?? ''))]
  const pages = collectPages(own, examples)
  const anchors = new Map([...pages].map(([path, markdown]) => [path, anchorsOf(markdown)]))
  const files = new Map<string, string | Uint8Array>()
  const deadLinks: string[] = []

  function siteLink(from: string, target: string): string | undefined {
    const { path, anchor } = resolve(from, target)
    const [page, place = anchor] = pageOf(path, pages)
    const exists = pages.has(path) || existsSync(join(root, path))
    if (!exists || (page && place && !anchors.get(page)?.has(place))) {
      deadLinks.push(`${from}: ${target}`)
    }

    if (!exists) {
      return undefined
    }

    const hash = place ? `#${place}` : ''
    if (page === from && hash) {
      return hash
    }

    if (!page && IMAGE.test(path)) {
      files.set(routeOf(path), readFileSync(join(root, path)))
    }

    if (page || IMAGE.test(path)) {
      return `./${posix.relative(posix.dirname(routeOf(from)), routeOf(page ?? path))}${hash}`
    }

    const view = statSync(join(root, path)).isDirectory() ? 'tree' : 'blob'
    return repository && `${repository.url}/${view}/${repository.commit}/${path}${hash}`
  }

  for (const [path, markdown] of pages) {
    files.set(
      routeOf(path),
      mapLinks(markdown, (target) => siteLink(path, target)),
    )
  }

  const sections = sectionsOf(read(CONTENTS))
  const listed = [
    HOME,
    CONTENTS,
    ...sections.flatMap(({ entries }) => entries.map(({ path }) => path)),
  ]

  const unlisted = own.filter((path) => !listed.includes(path))
  for (const path of [...unlisted, ...examples.map((name) => `examples/${name}.md`)]) {
    append(sections, { title: titleOf(pages.get(path)), path, summary: '' })
  }

  const sidebar = sections.map(({ title, entries }) => ({
    text: title,
    items: entries.map((entry) => ({
      text: entry.title.replaceAll('`', ''),
      link: `/${routeOf(entry.path).replace(/(?:index)?\.md$/, '')}`,
    })),
  }))

  const base = `${(options.base ?? '').replace(/\/$/, '')}/`
  const header = siteHeader('Docs', options.sections ?? { Docs: base })
  const repositoryUrl = repository?.url ?? ''

  files.set('site.json', JSON.stringify({ base, header, sidebar, repositoryUrl }))
  files.set('public/llms.txt', llmsIndex(sections, base))
  files.set('public/icon.svg', read('dashboard/icon.svg'))

  return { files, deadLinks, unlisted }
}
