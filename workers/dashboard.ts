// Serves the dashboard from the Worker's static assets, when the edge is mounted in an
// application's own Worker (mounted-edge.ts).
//
// Those assets belong to the application, which chooses their headers and fallback pages. So we
// take only a file's contents and ETag from them, and set all other headers ourselves.

import {
  DASHBOARD_FOLDER,
  DASHBOARD_HEADERS,
  storedName,
} from '../protocol/core/edge/dashboard-assets.ts'

export interface AssetsEnv {
  readonly ASSETS?: { fetch(request: Request): Promise<Response> }
}

const FILE_PATH = /^\/([\w.-]+\.(\w+))$/

const CONTENT_TYPES = new Map([
  ['css', 'text/css; charset=utf-8'],
  ['html', 'text/html; charset=utf-8'],
  ['js', 'text/javascript; charset=utf-8'],
  ['svg', 'image/svg+xml'],
])

/** Returns undefined unless the request is for a file. `path` is relative to the edge. */
export async function serveDashboard(
  request: Request,
  path: string,
  env: AssetsEnv,
): Promise<Response | undefined> {
  const filePath = path === '/' ? '/index.html' : path
  const [, name = '', extension = ''] = FILE_PATH.exec(filePath) ?? []
  const contentType = CONTENT_TYPES.get(extension)
  if (contentType === undefined || !['GET', 'HEAD'].includes(request.method)) {
    return undefined
  }

  // An application may have given this name to another kind of binding, such as an R2 bucket.
  if (typeof env.ASSETS?.fetch !== 'function') {
    return notFound(
      'The dashboard is not available, because this Worker has no static assets bound as ASSETS.',
      'Set assets.binding to "ASSETS" in your wrangler configuration.',
    )
  }

  const assetPath = `/${DASHBOARD_FOLDER}/${storedName(name)}`
  const asset = await env.ASSETS.fetch(
    new Request(new URL(assetPath, request.url), {
      method: request.method,
      headers: pickHeader(request.headers, 'If-None-Match'),
    }),
  )

  // If the application is a single-page application, the assets answer a request for a missing file
  // with its index page. We can recognize that, because we store even our HTML files as `.txt`.
  const isFallback = asset.ok && asset.headers.get('Content-Type')?.startsWith('text/html')
  if (asset.status === 404 || isFallback) {
    await asset.body?.cancel()
    return notFound(
      `This Worker's static assets do not include ${assetPath}.`,
      "To add the dashboard's files, run `npx waypost assets <folder>` after you build your site.",
    )
  }

  return new Response(asset.body, {
    status: asset.status,
    headers: {
      ...DASHBOARD_HEADERS,
      ...pickHeader(asset.headers, 'ETag'),
      'Content-Type': contentType,
      'Cache-Control': 'no-cache',
    },
  })
}

function pickHeader(headers: Headers, name: string): Record<string, string> {
  const value = headers.get(name)
  return value === null ? {} : { [name]: value }
}

function notFound(problem: string, remedy: string): Response {
  const guide = 'See node_modules/waypost/docs/guides/own-worker.md.'

  return new Response(`${problem}\n${remedy}\n${guide}\n`, {
    status: 404,
    headers: { ...DASHBOARD_HEADERS, 'Cache-Control': 'no-store' },
  })
}
