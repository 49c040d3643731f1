// The shell around the pages. It follows the URL fragment, and keeps every page that has been
// opened mounted, so that the playground's peers stay connected and appear on the Network page.

import { useLayoutEffect, useState } from 'hono/jsx/dom'
import { describeVerdict } from '../../protocol/core/edge/verdict.ts'
import { type EdgeHealth, edgeHealth } from '../edge/health.ts'
import { type Access, fetchAccess, isClosed } from '../edge/request.ts'
import { latency } from '../format.ts'
import { PAGE_NAMES, type PageName, pageAddress, parseRoute } from '../router.ts'
import { announce } from '../ui/announce.ts'
import type { Label } from '../ui/panel.tsx'
import { useStore } from '../ui/store.ts'
import { LazyPage, PAGES } from './pages.tsx'

const ACCESS_NOTICES: Readonly<Record<Access, string>> = {
  open: 'This edge is open: anyone can join its rooms. Set the TOKEN_SECRET secret to require tokens.',
  token: 'This edge is closed: users need a token from your server.',
  hook: 'This edge is closed: your authorize hook decides who may join.',
  unknown: '',
}

/** These pages run clients without a login, so they need an open edge. */
const hasDemoUsers = (page: PageName) => ['try', 'gossip', 'dht'].includes(page)

export function App() {
  const [access, setAccess] = useState<Access | undefined>(undefined)
  const { current, visited } = useNavigation(access)
  const isEdgeClosed = access !== undefined && isClosed(access)

  useLayoutEffect(() => {
    void fetchAccess().then(setAccess)
  }, [])

  useLayoutEffect(() => {
    if (current !== undefined) {
      presentPage(current)
    }
  }, [current])

  return (
    <div>
      <HealthPill />
      <PageTabs current={current} visited={visited} />
      <main>
        <EdgeNotice />
        {[...visited].map(([name, subpath]) =>
          hasDemoUsers(name) && isEdgeClosed ? (
            <DemoUnavailable key={name} name={name} isVisible={name === current} />
          ) : (
            <LazyPage key={name} name={name} subpath={subpath} isVisible={name === current} />
          ),
        )}
      </main>
      <footer class="bottom">{access && <p id="access">{ACCESS_NOTICES[access]}</p>}</footer>
    </div>
  )
}

/** `access` is undefined until the edge has answered. Only demo users have to wait for it. */
function useNavigation(access: Access | undefined): Navigation {
  const [navigation, setNavigation] = useState<Navigation>({
    current: undefined,
    visited: new Map(),
  })

  useLayoutEffect(() => {
    // The playground, whose page is called `try`, cannot run on an edge that requires tokens.
    const firstPage = access && isClosed(access) ? '#network' : '#try'

    function navigate() {
      const { page, subpath } = parseRoute(location.hash || firstPage)
      if (hasDemoUsers(page) && access === undefined) {
        return
      }

      setNavigation(({ visited }) => ({
        current: page,
        visited: new Map(visited).set(page, subpath),
      }))
    }

    navigate()
    window.addEventListener('hashchange', navigate)
    return () => window.removeEventListener('hashchange', navigate)
  }, [access])

  return navigation
}

/** Does what a browser does by itself when it loads a new document. */
function presentPage(name: PageName): void {
  const { title } = PAGES[name]

  document.title = `${title} · Waypost`
  window.scrollTo(0, 0)
  announce(title)
}

function EdgeNotice() {
  const notice = describeProblem(useStore(edgeHealth))

  return (
    <p id="edge-notice" role="status" hidden={!notice}>
      {notice && `${notice} See "Health" in docs/operations.md.`}
    </p>
  )
}

function describeProblem(health: EdgeHealth): string | undefined {
  if (!('reason' in health)) {
    return undefined
  }

  const { kind, reason } = health
  return kind === 'overloaded'
    ? `The edge is overloaded: ${reason}.`
    : describeVerdict({ status: kind, reason })
}

function DemoUnavailable({ name, isVisible }: { name: PageName; isVisible: boolean }) {
  return (
    <section class="panel message-panel" id={`page-${name}`} hidden={!isVisible}>
      <h2>This page needs an open edge</h2>
      <p>This edge admits only your application’s users, and Ada and Bob have no login.</p>
      <a class="button primary" href="#network">
        See the network’s status
      </a>
    </section>
  )
}

// ---- what the dashboard adds to the shared header -----------------------------------------------

interface Navigation {
  readonly current: PageName | undefined
  /** The pages that have been opened, each with the subpath that it last showed. */
  readonly visited: ReadonlyMap<PageName, string>
}

function PageTabs({ current, visited }: Navigation) {
  return (
    <nav class="page-tabs" aria-label="Pages">
      {PAGE_NAMES.map((name) => (
        <a
          key={name}
          href={pageAddress(name, visited.get(name) ?? '')}
          aria-current={name === current ? 'page' : undefined}
        >
          {PAGES[name].title}
        </a>
      ))}
    </nav>
  )
}

function HealthPill() {
  const { tone, text } = describeHealth(useStore(edgeHealth))

  return (
    <aside class="header-corner" aria-label="Health">
      <a class="pill" id="edge-pill" href="health" data-tone={tone}>
        {text}
      </a>
    </aside>
  )
}

function describeHealth(health: EdgeHealth): Label {
  switch (health.kind) {
    case 'checking':
      return { tone: 'quiet', text: 'Checking…' }
    case 'up':
      return { tone: 'good', text: `Edge up · ${latency(health.roundTripMs)}` }
    case 'overloaded':
      return { tone: 'warning', text: 'Edge overloaded' }
    case 'unknown':
      return { tone: 'warning', text: 'Health unknown' }
    case 'unavailable':
      return { tone: 'bad', text: 'Edge outage' }
    case 'quota':
      return { tone: 'bad', text: 'Quota exceeded' }
    case 'down':
      return { tone: 'bad', text: 'Edge unreachable' }
  }
}
