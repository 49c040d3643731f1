// Configures VitePress. scripts/docs.ts writes the pages and the sidebar into the `pages` folder
// before it starts VitePress.

import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { type DefaultTheme, defineConfig, type MarkdownRenderer } from 'vitepress'
import site from './pages/site.json'
import { slugOf } from './slug.ts'

const { repositoryUrl, sidebar } = site
const base = `${(process.env.DOCS_BASE ?? '').replace(/\/$/, '')}/`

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

function configureMarkdown(markdown: MarkdownRenderer): void {
  const { rules } = markdown.renderer
  const { fence } = rules
  rules.fence = (tokens, index, ...rest) => {
    const token = tokens[index]
    if (token.info === 'mermaid') {
      return `<MermaidDiagram source="${encodeURIComponent(token.content)}" />`
    }

    if (!HIGHLIGHTED.test(token.info)) {
      token.info = 'txt'
    }

    return fence?.(tokens, index, ...rest) ?? ''
  }

  // The designs' tables have whole paragraphs in their cells, so the theme stacks those. For that,
  // each cell needs the heading of its column.
  markdown.core.ruler.push('column-names', ({ tokens, env }) => {
    if (env.relativePath !== 'original-designs.md') {
      return
    }

    let headings: string[] = []
    let cells = 0

    for (const [index, token] of tokens.entries()) {
      if (token.type === 'table_open') {
        headings = []
        cells = 0
      } else if (token.type === 'th_open') {
        headings.push(tokens[index + 1].content)
      } else if (token.type === 'td_open') {
        token.attrSet('data-column', headings[cells++ % headings.length])
      }
    }
  })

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
      : markdown.render(source, env),
}

export default defineConfig({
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
  // The search index is one large chunk, which is loaded only when someone searches.
  vite: { build: { chunkSizeWarningLimit: 2_000 } },
  themeConfig: {
    logo: { src: '/icon.svg', alt: '' },
    nav: [
      {
        text: 'Guide',
        link: sidebar[0].items[0].link,
        activeMatch: '^/(tutorial|concepts|guides)',
      },
      { text: 'Reference', link: '/reference/waypost', activeMatch: '^/reference/' },
      { text: 'Examples', link: '/examples/', activeMatch: '^/examples/' },
      { text: 'Designs', link: '/original-designs' },
    ],
    sidebar: {
      '/': sidebar.map((section, index) => ({ ...section, collapsed: index >= OPEN_SECTIONS })),
      '/reference/': sidebar.filter(isReference),
    },
    outline: [2, 3],
    search: { provider: 'local', options: search },
    socialLinks: repositoryUrl ? [{ icon: 'github', link: repositoryUrl }] : undefined,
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
