// Adds the examples, the samples and the documentation to the Worker of `npm start`. This file runs
// in that Worker.

interface Env {
  /** The origin of page-server.ts. */
  readonly PAGE_SERVER: string
}

interface Handler {
  fetch(request: Request, env: Env, context: unknown): Promise<Response>
}

const PAGES_PATH = /^\/(docs|examples|samples)(\/|$)/

export function withPages(edge: Handler): Handler {
  return {
    async fetch(request, env, context) {
      const { pathname, search } = new URL(request.url)
      if (!PAGES_PATH.test(pathname)) {
        return edge.fetch(request, env, context)
      }

      const target = env.PAGE_SERVER + pathname + search
      return fetch(target, new Request(request, { redirect: 'manual' }))
    },
  }
}
