// Loads one page and shows it, or says why it cannot be shown.

import { ErrorBoundary, useLayoutEffect, useState } from 'hono/jsx/dom'
import type { PageName, PageProps } from '../router.ts'
import { loadPage, type PageModule } from './pages.ts'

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
