// The Worker that `npx waypost deploy` publishes. It routes requests to the edge, to the
// application's functions, or to a fallback page. Cloudflare normally serves static files itself,
// without calling the Worker.

/** `env` has the type `never`, so that a handler with any type of environment fits. */
interface Handler {
  fetch(request: Request, env: never, context: ExecutionContext): Response | Promise<Response>
}

interface SiteEnv {
  readonly ASSETS: { fetch(request: Request): Promise<Response> }
}

const EDGE_PATH = /^\/edge(\/|$)/
/** API paths never fall back to an HTML page. */
const API_PATH = /^\/(api|auth)(\/|$)/
const NO_STORE = { 'Cache-Control': 'no-store' }

/**
 * The pages to try, in order, when a browser navigates to a path that nothing serves: the site's
 * own error page, and then the index page of a single-page application. Cloudflare serves each page
 * without its extension.
 */
const FALLBACK_PAGES = [
  { path: '/404', status: 404 },
  { path: '/', status: 200 },
]

export function site(edge: Handler, functions?: Handler) {
  if (functions !== undefined && typeof functions?.fetch !== 'function') {
    throw new TypeError(
      'the default export of the functions must be a hono app, or have a fetch method',
    )
  }

  return {
    async fetch(request: Request, env: SiteEnv, context: ExecutionContext): Promise<Response> {
      const { pathname } = new URL(request.url)
      if (EDGE_PATH.test(pathname)) {
        const response = await edge.fetch(request, env as never, context)
        // A response served from Cloudflare's cache would bypass the edge's access checks.
        return withDefaultHeaders(response, {
          ...NO_STORE,
          'Cloudflare-CDN-Cache-Control': 'no-store',
        })
      }

      const response = (await functions?.fetch(request, env as never, context)) ?? notFound()
      const fallback = needsFallback(pathname, response)
        ? await findFallback(request, env)
        : undefined

      // Cloudflare may cache a response that has no Cache-Control header.
      return fallback ?? withDefaultHeaders(response, NO_STORE)
    },
  }
}

function notFound(): Response {
  return new Response('Not found', { status: 404 })
}

/** A 404 stands if it comes from an API, or if the functions have sent their own error page. */
function needsFallback(pathname: string, response: Response): boolean {
  if (response.status !== 404) {
    return false
  }

  const shouldKeep404 = API_PATH.test(pathname) || isHtml(response)
  return !shouldKeep404
}

function isHtml({ headers }: Response): boolean {
  return headers.get('Content-Type')?.startsWith('text/html') === true
}

/**
 * Returns the matching file, or a fallback page if the browser is navigating. A missing script or
 * image remains a 404.
 */
async function findFallback(request: Request, { ASSETS }: SiteEnv): Promise<Response | undefined> {
  const { method, url, headers } = request
  if (method !== 'GET' && method !== 'HEAD') {
    return undefined
  }

  // The file may exist, because wrangler's `run_worker_first` setting can send a request to the
  // Worker before Cloudflare has looked for a file.
  const file = await ASSETS.fetch(request)
  if (file.status !== 404) {
    return file
  }

  if (!headers.get('Accept')?.includes('text/html')) {
    return undefined
  }

  for (const { path, status } of FALLBACK_PAGES) {
    const page = await ASSETS.fetch(new Request(new URL(path, url), { method }))
    if (!page.ok) {
      continue
    }

    const response = new Response(page.body, { status, headers: page.headers })

    // The same path returns a 404 to requests that do not accept HTML, so this page must not be
    // cached.
    response.headers.set('Cache-Control', 'no-store')
    return response
  }

  return undefined
}

function withDefaultHeaders(
  response: Response,
  defaults: Readonly<Record<string, string>>,
): Response {
  const isWebSocketUpgrade = response.status === 101
  if (isWebSocketUpgrade) {
    return response
  }

  const copy = new Response(response.body, response)
  for (const [name, value] of Object.entries(defaults)) {
    if (!copy.headers.has(name)) {
      copy.headers.set(name, value)
    }
  }

  return copy
}
