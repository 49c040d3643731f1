// The dashboard's header: the tabs of its pages, further links, and the edge's status.

import { type EdgeHealth, edgeHealth } from '../edge/health.ts'
import { latency } from '../format.ts'
import { PAGE_NAMES, type PageName, pageAddress } from '../router.ts'
import type { Label } from '../ui/pill.tsx'
import { useStore } from '../ui/store.ts'
import { PAGES } from './pages.ts'

/** Only `npm start` serves the examples and the docs. */
const IS_CHECKOUT = document.documentElement.hasAttribute('data-checkout')

export interface Navigation {
  readonly current: PageName | undefined
  /** The pages that have been opened, each with the subpath that it last showed. */
  readonly visited: ReadonlyMap<PageName, string>
}

export function Header({ current, visited }: Navigation) {
  const { tone, text } = describeHealth(useStore(edgeHealth))

  return (
    <header class="top">
      <h1>
        <img src="icon.svg" alt="" width="28" height="28" />
        Waypost
      </h1>
      <nav class="page-tabs" aria-label="Pages">
        {PAGE_NAMES.map((name) => (
          <a
            key={name}
            href={pageAddress(name, visited.get(name) ?? '')}
            data-page={name}
            aria-current={name === current ? 'page' : undefined}
          >
            {PAGES[name].title}
          </a>
        ))}
      </nav>
      <Resources />
      <a class="pill" id="edge-pill" href="health" data-tone={tone}>
        {text}
      </a>
    </header>
  )
}

/** These links are in the header, or in the footer on a phone. */
export function Resources() {
  return (
    <nav class="resources" aria-label="Resources">
      {IS_CHECKOUT && <a href="examples/">Examples</a>}
      {IS_CHECKOUT && <a href="docs/">Docs</a>}
      <a href="api.html">HTTP API</a>
    </nav>
  )
}

function describeHealth(health: EdgeHealth): Label {
  switch (health.kind) {
    case 'checking':
      return { tone: 'quiet', text: 'Checking…' }
    case 'up':
      return { tone: 'good', text: `Edge up · ${latency(health.roundTripMs)}` }
    case 'degraded':
      return { tone: 'warning', text: 'Edge degraded' }
    case 'quota':
      return { tone: 'bad', text: 'Quota exceeded' }
    case 'down':
      return { tone: 'bad', text: 'Edge unreachable' }
  }
}
