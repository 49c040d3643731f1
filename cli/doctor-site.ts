// The checks of `npx waypost doctor --deployed` that concern the application's own site.

import { connect } from 'node:http2'
import type { Findings } from '../client/core/doctor/examination.ts'
import { REQUEST_TIMEOUT_MS } from '../client/core/doctor/request.ts'
import { judge, NEEDS_CLOUDFLARE } from './doctor-measurement.ts'

const FILE_REQUESTS = 10
const CACHE_HITS_GOAL = 0.8

/** Checks that Cloudflare caches, compresses and announces the files of the start page. */
export async function checkSite(startPage: URL, isAtCloudflare: boolean): Promise<Findings> {
  const page = await download(startPage)
  const responses = await requestFiles(startPage, page.text)

  const hits = responses.filter((headers) => headers.get('CF-Cache-Status') === 'HIT').length
  const encoding = responses.map((headers) => headers.get('Content-Encoding')).find(Boolean)
  const hasHttp3 = page.headers.get('Alt-Svc')?.includes('h3') === true
  const mayHaveHints = page.headers.has('Link') && !startPage.hostname.endsWith('.workers.dev')
  const hasHints = isAtCloudflare && mayHaveHints && (await hasEarlyHints(startPage))

  const notAtCloudflare = isAtCloudflare ? undefined : NEEDS_CLOUDFLARE
  const noFiles =
    responses.length > 0 ? undefined : 'The start page has no script or style of its own.'
  const noOwnDomain = mayHaveHints ? undefined : 'They need a site on your own domain.'

  return [
    judge({
      title: 'Cache hits',
      goal: `above ${CACHE_HITS_GOAL * 100} % of the site's files`,
      measured: `${hits} of ${responses.length} requests.`,
      isMet: hits > CACHE_HITS_GOAL * FILE_REQUESTS,
      advice: 'Files must not pass the Worker. Check `run_worker_first` in wrangler.toml.',
      skipReason: notAtCloudflare ?? noFiles,
    }),
    judge({
      title: 'Compression',
      goal: 'scripts and styles are compressed',
      measured: encoding ? `Uses ${encoding}.` : 'None.',
      isMet: Boolean(encoding),
      advice: 'Check the compression rules of your domain at Cloudflare.',
      skipReason: notAtCloudflare ?? noFiles,
    }),
    judge({
      title: 'HTTP/3',
      goal: 'the site offers it',
      measured: hasHttp3 ? 'Offered.' : 'Not offered.',
      isMet: hasHttp3,
      advice: 'Switch it on in the speed settings of your domain at Cloudflare.',
      skipReason: notAtCloudflare,
    }),
    judge({
      title: 'Early hints',
      goal: 'status 103 comes before the start page',
      measured: hasHints ? 'Received.' : 'Not received.',
      isMet: hasHints,
      advice: 'Switch them on in the speed settings of your domain at Cloudflare.',
      skipReason: notAtCloudflare ?? noFiles ?? noOwnDomain,
    }),
  ]
}

/** A failed download counts as an empty file without headers. */
async function download(url: URL): Promise<{ headers: Headers; text: string }> {
  try {
    const response = await fetch(url, {
      headers: { 'Accept-Encoding': 'br, gzip' },
      signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
    })
    return { headers: response.headers, text: await response.text() }
  } catch {
    return { headers: new Headers(), text: '' }
  }
}

/** Requests the page's own scripts and styles in turn, and resolves to the responses' headers. */
async function requestFiles(page: URL, html: string): Promise<Headers[]> {
  const files = [...html.matchAll(/(?:src|href)="([^":]+\.(?:js|css))"/g)]
    .map(([, path = '']) => new URL(path, page))
    .filter(({ origin }) => origin === page.origin)

  const responses: Headers[] = []
  while (files.length > 0 && responses.length < FILE_REQUESTS) {
    const stillNeeded = FILE_REQUESTS - responses.length
    for (const file of files.slice(0, stillNeeded)) {
      const { headers } = await download(file)
      responses.push(headers)
    }
  }

  return responses
}

/** Cloudflare sends early hints only over HTTP/2 and HTTP/3, and only for page navigations. */
function hasEarlyHints(page: URL): Promise<boolean> {
  const session = connect(page)
  const received = new Promise<boolean>((resolve) => {
    session.on('error', () => resolve(false))

    const request = session.request(
      { accept: 'text/html', 'sec-fetch-mode': 'navigate' },
      { signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) },
    )
    request.on('headers', (headers) => {
      if (headers[':status'] === 103) {
        resolve(true)
      }
    })

    for (const event of ['response', 'error', 'close']) {
      request.on(event, () => resolve(false))
    }
  })

  return received.finally(() => session.destroy())
}
