// The checks of `npx waypost doctor --deployed` that concern the application's own site.

import { connect } from 'node:http2'
import type { Findings } from '../client/core/doctor/examination.ts'
import { outcomes } from '../client/core/doctor/finding.ts'
import { REQUEST_TIMEOUT_MS } from '../client/core/doctor/request.ts'
import { judge, NEEDS_CLOUDFLARE } from './doctor-measurement.ts'

const FILE_REQUESTS = 10
const CACHE_HITS_GOAL = 0.8

class DownloadError extends Error {}

/** Checks that Cloudflare caches, compresses and announces the files of the start page. */
export async function checkSite(startPage: URL, isAtCloudflare: boolean): Promise<Findings> {
  try {
    return await measureSite(startPage, isAtCloudflare)
  } catch (error) {
    if (!(error instanceof DownloadError)) {
      throw error
    }

    return [outcomes('site', 'Site').bad(error.message, 'Check that the site loads in a browser.')]
  }
}

async function measureSite(startPage: URL, isAtCloudflare: boolean): Promise<Findings> {
  const page = await download(startPage)
  const responses = await requestRepeatedly(findOwnFiles(startPage, page.text))

  const hits = responses.filter((headers) => headers.get('CF-Cache-Status') === 'HIT').length
  const encoding = responses.map((headers) => headers.get('Content-Encoding')).find(Boolean)
  const hasHttp3 = page.headers.get('Alt-Svc')?.includes('h3') === true

  // Cloudflare makes early hints from the page's Link header, but not on workers.dev.
  const skipWithoutCloudflare = skipUnless(isAtCloudflare, NEEDS_CLOUDFLARE)
  const skipWithoutFiles =
    skipWithoutCloudflare ??
    skipUnless(responses.length > 0, 'The start page has no script or style of its own.')
  const skipHints =
    skipWithoutFiles ??
    skipUnless(
      !startPage.hostname.endsWith('.workers.dev'),
      'They need a site on your own domain.',
    ) ??
    skipUnless(page.headers.has('Link'), 'The start page has no Link header to make them from.')
  const hasHints = skipHints === undefined && (await hasEarlyHints(startPage))

  return [
    judge({
      title: 'Cache hits',
      goal: `above ${CACHE_HITS_GOAL * 100} % of the site's files`,
      measured: `${hits} of ${responses.length} requests.`,
      isMet: hits > CACHE_HITS_GOAL * FILE_REQUESTS,
      advice: 'Files must not pass the Worker. Check `run_worker_first` in wrangler.toml.',
      skipReason: skipWithoutFiles,
    }),
    judge({
      title: 'Compression',
      goal: 'scripts and styles are compressed',
      measured: encoding ? `Uses ${encoding}.` : 'None.',
      isMet: Boolean(encoding),
      advice: 'Check the compression rules of your domain at Cloudflare.',
      skipReason: skipWithoutFiles,
    }),
    judge({
      title: 'HTTP/3',
      goal: 'the site offers it',
      measured: hasHttp3 ? 'Offered.' : 'Not offered.',
      isMet: hasHttp3,
      advice: 'Switch it on in the speed settings of your domain at Cloudflare.',
      skipReason: skipWithoutCloudflare,
    }),
    judge({
      title: 'Early hints',
      goal: 'status 103 comes before the start page',
      measured: hasHints ? 'Received.' : 'Not received.',
      isMet: hasHints,
      advice: 'Switch them on in the speed settings of your domain at Cloudflare.',
      skipReason: skipHints,
    }),
  ]
}

/** Returns the reason for skipping a check, or undefined if its precondition is met. */
function skipUnless(isMet: boolean, reason: string): string | undefined {
  return isMet ? undefined : reason
}

async function download(url: URL): Promise<{ headers: Headers; text: string }> {
  try {
    const response = await fetch(url, {
      headers: { 'Accept-Encoding': 'br, gzip' },
      signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
    })
    return { headers: response.headers, text: await response.text() }
  } catch (error) {
    throw new DownloadError(`${url} could not be downloaded: ${(error as Error).message}.`)
  }
}

/** Returns the scripts and styles that the page loads from its own origin. */
function findOwnFiles(page: URL, html: string): URL[] {
  return [...html.matchAll(/(?:src|href)="([^":]+\.(?:js|css))"/g)]
    .map(([, path = '']) => new URL(path, page))
    .filter(({ origin }) => origin === page.origin)
}

/**
 * Makes `FILE_REQUESTS` requests, and resolves to the responses' headers. With few files, it goes
 * through them several times, and the repeats should come from the cache.
 */
async function requestRepeatedly(files: readonly URL[]): Promise<Headers[]> {
  if (files.length === 0) {
    return []
  }

  const responses: Headers[] = []
  for (let i = 0; i < FILE_REQUESTS; i++) {
    const { headers } = await download(files[i % files.length] as URL)
    responses.push(headers)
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
