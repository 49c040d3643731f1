// The shell around the pages. It follows the URL fragment, and keeps every page that has been
// opened mounted, so that the playground's peers stay connected and appear on the Network page.

import { useLayoutEffect, useState } from 'hono/jsx/dom'
import { type Access, fetchAccess, isClosed } from '../edge/access.ts'
import { type EdgeHealth, edgeHealth } from '../edge/health.ts'
import { type PageName, parseRoute } from '../router.ts'
import { announce } from '../ui/announce.ts'
import { useStore } from '../ui/store.ts'
import { Header, type Navigation, Resources } from './header.tsx'
import { LazyPage } from './lazy-page.tsx'
import { PAGES } from './pages.ts'

const ACCESS_NOTICES: Readonly<Record<Access, string>> = {
  open: 'This edge is open: anyone can join its rooms. Set the TOKEN_SECRET secret to require tokens.',
  token: 'This edge is closed: users need a token from your server.',
  hook: 'This edge is closed: your authorize hook decides who may join.',
  unknown: '',
}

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
      <Header current={current} visited={visited} />
      <main>
        <QuotaNotice />
        {[...visited].map(([name, subpath]) =>
          name === 'try' && isEdgeClosed ? (
            <PlaygroundUnavailable key={name} isVisible={name === current} />
          ) : (
            <LazyPage key={name} name={name} subpath={subpath} isVisible={name === current} />
          ),
        )}
      </main>
      <footer class="bottom">
        <Resources />
        {access && <p id="access">{ACCESS_NOTICES[access]}</p>}
      </footer>
    </div>
  )
}

/** `access` is undefined until the edge has answered. Only the playground has to wait for it. */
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
      if (page === 'try' && access === undefined) {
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

function QuotaNotice() {
  const notice = describeQuota(useStore(edgeHealth))

  return (
    <p id="quota-notice" role="status" hidden={!notice}>
      {notice && `${notice}. See "Budgets" in docs/operations.md.`}
    </p>
  )
}

function describeQuota(health: EdgeHealth): string | undefined {
  if (health.kind === 'quota') {
    return `The edge is out of quota: ${health.reason}`
  }

  return health.kind === 'up' && health.warning ? `Warning: ${health.warning}` : undefined
}

function PlaygroundUnavailable({ isVisible }: { isVisible: boolean }) {
  return (
    <section class="panel message-panel" id="page-try" hidden={!isVisible}>
      <h2>The playground needs an open edge</h2>
      <p>
        This edge admits only your application’s users, and the playground’s users have no login.
      </p>
      <a class="button primary" href="#network">
        See the network’s status
      </a>
    </section>
  )
}
