// The dashboard's pages. The code and the stylesheet of each are loaded when it is first shown.

import { ErrorBoundary, type FC, useLayoutEffect, useState } from 'hono/jsx/dom'
import type { PageName, PageProps } from '../router.ts'

interface PageModule {
  readonly Page: FC<PageProps>
}

interface PageEntry {
  readonly title: string
  /** The file name of the page's stylesheet in the build output. */
  readonly style: string
  load(): Promise<PageModule>
}

export const PAGES: Readonly<Record<PageName, PageEntry>> = {
  try: {
    title: 'Playground',
    style: 'playground.css',
    load: () => import('../playground/page.tsx'),
  },
  gossip: { title: 'Gossip', style: 'mesh.css', load: () => import('../mesh/gossip-page.tsx') },
  dht: { title: 'DHT', style: 'mesh.css', load: () => import('../mesh/dht-page.tsx') },
  network: {
    title: 'Network',
    style: 'network.css',
    load: () => import('../monitoring/page.tsx'),
  },
  operations: {
    title: 'Operations',
    style: 'operations.css',
    load: () => import('../operations/page.tsx'),
  },
  admin: { title: 'Admin', style: 'admin.css', load: () => import('../admin/page.tsx') },
  doctor: { title: 'Doctor', style: 'doctor.css', load: () => import('../doctor/page.tsx') },
}

async function loadPage(name: PageName): Promise<PageModule> {
  const { load, style } = PAGES[name]
  const [module] = await Promise.all([load(), loadStylesheet(style)])
  return module
}

function loadStylesheet(href: string): Promise<void> {
  const link = Object.assign(document.createElement('link'), { rel: 'stylesheet', href })
  document.head.append(link)

  return new Promise((resolve, reject) => {
    link.addEventListener('load', () => resolve())
    link.addEventListener('error', () => reject(new Error(`${href} could not be fetched`)))
  })
}

export function LazyPage({ name, ...props }: PageProps & { name: PageName }) {
  const [module, setModule] = useState<PageModule | undefined>(undefined)
  const [error, setError] = useState<Error | undefined>(undefined)

  useLayoutEffect(() => {
    loadPage(name).then(setModule, setError)
  }, [name])

  return (
    <div class="page" id={`page-${name}`} hidden={!props.isVisible}>
      {error && <PageFailure error={error} />}
      {module && (
        <ErrorBoundary
          onError={(thrown: Error) => reportError(thrown)}
          fallbackRender={(thrown: Error) => <PageFailure error={thrown} />}
        >
          <module.Page {...props} />
        </ErrorBoundary>
      )}
    </div>
  )
}

/** Offers a reload, because a browser may remember a failed import until then. */
function PageFailure({ error }: { error: Error }) {
  return (
    <div class="panel message-panel">
      <p role="alert">This page could not be shown: {error.message}</p>
      <button type="button" onClick={() => location.reload()}>
        Reload
      </button>
    </div>
  )
}
