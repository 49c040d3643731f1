// Configures VitePress. scripts/docs/source-folder.ts writes the pages, the sidebar and the header
// into the `pages` folder before VitePress starts.

import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type DefaultTheme, defineConfigWithTheme, type MarkdownRenderer } from 'vitepress'
import site from './pages/site.json'
import { slugOf } from './slug.ts'
import type { ThemeConfig } from './theme/site-navigation.ts'

const { base, header, repositoryUrl, sidebar } = site

const NAVIGATION = fileURLToPath(new URL('theme/site-navigation.ts', import.meta.url))

/**
 * The first sections of the sidebar start out open. VitePress also opens the one with the current
 * page.
 */
const OPEN_SECTIONS = 4

const isReference = ({ text }: { text: string }) => text === 'Reference'

/**
 * Other code blocks, such as the frames in WIRE.md, are shown as plain text, because the
 * highlighter would warn about each of them.
 */
const HIGHLIGHTED =
  /^(?:[jt]sx?|javascript|typescript|vue|svelte|html|css|json|toml|yaml|ini|sh|sql|diff)$/

/** A table's cell with more characters than this holds a phrase, which needs a wide column. */
const SHORT_CELL_LENGTH_MAX = 20

type Token = ReturnType<MarkdownRenderer['parse']>[number]

/**
 * Gives the theme what it needs to keep tables readable: the heading of each cell's column, which a
 * phone shows in front of the cell, and whether the cell holds a phrase.
 */
function describeCells(tokens: readonly Token[]): void {
  const textAfter = (index: number) =>
    (tokens[index + 1].children ?? []).map(({ content }) => content).join('')

  let headings: string[] = []
  let cells = 0

  for (const [index, token] of tokens.entries()) {
    if (token.type === 'table_open') {
      headings = []
      cells = 0
    } else if (token.type === 'th_open') {
      headings.push(textAfter(index))
    } else if (token.type === 'td_open') {
      token.attrSet('data-column', headings[cells++ % headings.length])

      if (textAfter(index).length > SHORT_CELL_LENGTH_MAX) {
        token.attrJoin('class', 'phrase')
      }
    }
  }
}

function configureMarkdown(markdown: MarkdownRenderer): void {
  const { rules } = markdown.renderer
  const { fence } = rules
  rules.fence = (tokens, index, options, env, renderer) => {
    const token = tokens[index]

    // Highlighting is the slowest part of rendering, and the search index keeps only the text.
    if (env.isForSearch) {
      return `<pre>${markdown.utils.escapeHtml(token.content)}</pre>`
    }

    if (token.info === 'mermaid') {
      return `<MermaidDiagram source="${encodeURIComponent(token.content)}" />`
    }

    if (!HIGHLIGHTED.test(token.info)) {
      token.info = 'txt'
    }

    return fence?.(tokens, index, options, env, renderer) ?? ''
  }

  markdown.core.ruler.push('table-cells', ({ tokens }) => describeCells(tokens))

  // The pages are plain Markdown, so Vue must not evaluate double braces in them.
  for (const name of ['text', 'code_inline']) {
    const render = rules[name]
    rules[name] = (...args) => render?.(...args).replaceAll('{{', '&#123;&#123;') ?? ''
  }
}

const search: DefaultTheme.LocalSearchOptions = {
  detailedView: true,
  // The default tolerates a typo even in a word of four letters, so that "kick" finds "tick".
  miniSearch: { searchOptions: { fuzzy: 0.1 } },
  // Design notes and the examples' code would crowd out the guides and the reference.
  _render: (source, env, markdown) =>
    /^(?:decisions\/|project\/.+\/|examples\/(?!index))/.test(env.relativePath)
      ? ''
      : markdown.render(source, { ...env, isForSearch: true }),
}

export default defineConfigWithTheme<ThemeConfig>({
  title: 'Waypost',
  description: 'Peer-to-peer networking for web apps, run from your own Cloudflare account.',
  lang: 'en',
  base,
  srcDir: '.vitepress/pages',
  outDir: '../dist/docs',
  cacheDir: '.vitepress/node_modules/.cache',
  // Without this, every page would embed the sidebar and the list of all pages.
  metaChunk: true,
  // Some pages link to what `npm start` serves.
  ignoreDeadLinks: 'localhostLinks',
  head: [['link', { rel: 'icon', href: `${base}icon.svg` }]],
  markdown: {
    anchor: { slugify: slugOf },
    attrs: { disable: true },
    theme: { light: 'github-light-default', dark: 'github-dark-default' },
    config: configureMarkdown,
  },
  // A heading that a link leads to must stay clear of the header and the bar below it.
  scrollOffset: 160,
  vite: {
    // The search index is one large chunk, which is loaded only when someone searches.
    build: { chunkSizeWarningLimit: 2_000 },
    resolve: { alias: [{ find: /^.*\/VPNav\.vue$/, replacement: NAVIGATION }] },
  },
  themeConfig: {
    header,
    tabs: [
      { text: 'Guide', link: '/tutorial.html', paths: ['tutorial', 'concepts/', 'guides/'] },
      { text: 'Reference', link: '/reference/waypost.html', paths: ['reference/'] },
      { text: 'Example code', link: '/examples/', paths: ['examples/'] },
      { text: 'Designs', link: '/original-designs.html', paths: ['original-designs'] },
      ...(repositoryUrl ? [{ text: 'GitHub', link: repositoryUrl, paths: [] }] : []),
    ],
    sidebar: {
      '/': sidebar.map((section, index) => ({ ...section, collapsed: index >= OPEN_SECTIONS })),
      '/reference/': sidebar.filter(isReference),
    },
    outline: [2, 3],
    search: { provider: 'local', options: search },
    footer: {
      message: `Apache-2.0 license · <a href="${base}contents.html">All pages</a> · <a href="${base}llms.txt">llms.txt</a>`,
    },
  },
  // Publishes the Markdown of each page beside its HTML, because llms.txt links to it.
  buildEnd({ pages, srcDir, outDir }) {
    for (const page of pages) {
      cpSync(join(srcDir, page), join(outDir, page))
    }
  },
})
