// Adds the examples and the documentation to the Worker of `npm start`. This file runs in workerd.

interface Env {
  readonly ASSETS: { fetch(request: Request): Promise<Response> }
  /** The origin of page-server.ts. */
  readonly PAGE_SERVER: string
}

interface Handler {
  fetch(request: Request, env: Env, context: unknown): Promise<Response>
}

/** With this status, the page server says that the static assets are up to date. */
export const SERVE_FROM_ASSETS = 204

const PAGES_PATH = /^\/(docs|examples)(\/|$)/

export function withPages(edge: Handler): Handler {
  return {
    async fetch(request, env, context) {
      const { pathname } = new URL(request.url)
      if (!PAGES_PATH.test(pathname)) {
        return edge.fetch(request, env, context)
      }

      const response = await fetch(env.PAGE_SERVER + pathname, {
        method: request.method,
        redirect: 'manual',
      })

      return response.status === SERVE_FROM_ASSETS ? env.ASSETS.fetch(request) : response
    },
  }
}
