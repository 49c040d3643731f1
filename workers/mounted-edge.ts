// The edge as part of an application's own Worker (`waypost/edge`): below a path, with its dashboard.

import { createEdge } from './core/edge.ts'
import type { Authorize } from './core/feature.ts'
import { withCore } from './core/index.ts'
import * as features from './features.ts'

export interface EdgeOptions {
  /** The path of the edge. Requests for other paths are handled as if the edge were at the root. Default: '/edge'. */
  readonly path?: string
  readonly authorize?: Authorize
}

/** The built dashboard. Each file is base64 of gzip. */
export interface DashboardFiles {
  readonly headers: Readonly<Record<string, string>>
  readonly files: Readonly<Record<string, string>>
}

interface Mounted {
  fetch(request: Request, env: never, context: ExecutionContext): Promise<Response>
}

const TYPES: Readonly<Record<string, string>> = {
  css: 'text/css; charset=utf-8',
  html: 'text/html; charset=utf-8',
  js: 'text/javascript; charset=utf-8',
  svg: 'image/svg+xml',
}

/** Returns `edge()`. It loads the dashboard at the first request for one of its files. */
export function edgeWith(loadDashboard: () => Promise<DashboardFiles>) {
  return ({ path = '/edge', authorize, ...others }: EdgeOptions = {}): Mounted => {
    // A misspelt `authorize` must not leave the edge open.
    const [unknown] = Object.keys(others)
    if (unknown !== undefined) throw new TypeError(`edge: unknown option '${unknown}'; use path or authorize`)
    const worker = createEdge(withCore(features), authorize)
    const base = path.replace(/\/+$/, '')
    return {
      async fetch(request, env, context) {
        const url = new URL(request.url)
        if (url.pathname === base && base !== '')
          return Response.redirect(`${url.origin}${base}/${url.search}`, 308)
        if (url.pathname.startsWith(`${base}/`)) url.pathname = url.pathname.slice(base.length)
        const file = /^\/([\w.-]*)$/.exec(url.pathname)?.[1]
        if (file !== undefined && request.method === 'GET') {
          const found = fileOf(await loadDashboard(), file || 'index.html')
          if (found !== undefined) return found
        }
        return worker.fetch(new Request(url, request), env, context)
      },
    }
  }
}

function fileOf({ files, headers }: DashboardFiles, name: string): Response | undefined {
  const content = Object.hasOwn(files, name) ? files[name] : undefined
  if (content === undefined) return undefined
  const bytes = Uint8Array.from(atob(content), (character) => character.charCodeAt(0))
  const body = new Blob([bytes]).stream().pipeThrough(new DecompressionStream('gzip'))
  const type = TYPES[name.slice(name.lastIndexOf('.') + 1)] ?? 'application/octet-stream'
  return new Response(body, { headers: { ...headers, 'Content-Type': type, 'Cache-Control': 'no-cache' } })
}
