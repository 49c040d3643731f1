// The header that the dashboard, the gallery, the samples and the documentation share. It is plain
// HTML, which each of them puts above its pages, and dashboard/site.css has its styles.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { html } from 'hono/html'
import { root } from './paths.ts'

/** `npm start` serves every section. */
export const LOCAL_SECTIONS = {
  Dashboard: '/',
  Examples: '/examples/',
  Samples: '/samples/',
  Docs: '/docs/',
  'HTTP API': '/api.html',
}

export type SectionName = keyof typeof LOCAL_SECTIONS

/** The address of each section that exists where the header is shown. */
export type SectionLinks = Readonly<Partial<Record<SectionName, string>>>

/** A deployed edge has only these, below whatever path it is mounted at. */
export const EDGE_SECTIONS: SectionLinks = { Dashboard: './', 'HTTP API': 'api.html' }

export function siteHeader(current: SectionName, sections: SectionLinks): string {
  const icon = readFileSync(join(root, 'dashboard', 'icon.svg'), 'base64')
  const links = Object.entries(sections).map(
    ([name, address]) =>
      html`<a href="${address}" aria-current="${String(name === current)}">${name}</a>`,
  )

  // Only the documentation's pages have a top-level heading of their own.
  const tag = current === 'Docs' ? 'p' : 'h1'

  return String(html`<header class="site-header">
    <${tag} class="site-name"><img src="data:image/svg+xml;base64,${icon}" alt="">Waypost</${tag}>
    <nav aria-label="Sections">${links}</nav>
  </header>`)
}
