// The checks that `npx waypost doctor --deployed` adds. They compare a deployment with its
// performance goals, using measurements from this machine and the edge's own metrics.

import { get as httpGet } from 'node:http'
import { connect } from 'node:http2'
import { get as httpsGet } from 'node:https'
import { examineHealth } from '../client/core/doctor/edge-checks.ts'
import type { Check, Examination, Findings } from '../client/core/doctor/examination.ts'
import { type Finding, outcomes } from '../client/core/doctor/finding.ts'
import { REQUEST_TIMEOUT_MS } from '../client/core/doctor/request.ts'
import { AdminApi, findAdminToken } from './admin-api.ts'

const CONNECTIONS = 20
const COLD_START_GOAL_MS = 50
const LATENCY_GOAL_MS = 50
const FILE_REQUESTS = 10
const CACHE_HITS_GOAL = 0.8

const NEEDS_CLOUDFLARE = 'Needs a real deploy.'

interface Measurement {
  readonly title: string
  readonly goal: string
  readonly measured: string
  readonly isMet: boolean
  /** What to do if the goal is missed. */
  readonly advice: string
  /** Why the goal cannot be judged, if it cannot. */
  readonly skipReason?: string | undefined
}

function judge({ title, goal, measured, isMet, advice, skipReason }: Measurement): Finding {
  const { ok, bad, skipped } = outcomes(title, title, goal)
  if (skipReason !== undefined) {
    return skipped(skipReason)
  }

  return isMet ? ok(measured) : bad(measured, advice)
}

/** Call this before any other request, which would warm up the edge and hide its cold start. */
export async function prepareGoalChecks(edge: URL): Promise<Check[]> {
  const timings = await timeConnections(edge)
  const isAtCloudflare = timings.some(({ isCloudflare }) => isCloudflare)

  return [
    () => checkLatency(timings, isAtCloudflare),
    checkOtherEdges,
    () => checkSite(new URL('/', edge), isAtCloudflare),
    () => checkMetrics(edge, isAtCloudflare),
  ]
}

// ---- latency

interface Timing {
  /** The time from the end of the TCP and TLS handshakes to the first byte of the response. */
  readonly ms: number
  readonly isCloudflare: boolean
}

/** Stops silently at the first failure, because the check of the edge reports its cause. */
async function timeConnections(edge: URL): Promise<Timing[]> {
  const timings: Timing[] = []
  while (timings.length < CONNECTIONS) {
    const timing = await timeNewConnection(new URL('v1/bootstrap', edge))
    if (timing === undefined) {
      break
    }

    timings.push(timing)
  }

  return timings
}

function timeNewConnection(url: URL): Promise<Timing | undefined> {
  const isSecure = url.protocol === 'https:'
  const get = isSecure ? httpsGet : httpGet
  const request = get(url, { agent: false, signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) })

  let sentAtMs = 0
  request.on('socket', (socket) => {
    socket.once(isSecure ? 'secureConnect' : 'connect', () => {
      sentAtMs = performance.now()
    })
  })

  return new Promise((resolve) => {
    request.on('error', () => resolve(undefined))
    request.on('response', (response) => {
      resolve({ ms: performance.now() - sentAtMs, isCloudflare: 'cf-ray' in response.headers })
      response.resume()
    })
  })
}

function checkLatency(timings: readonly Timing[], isAtCloudflare: boolean): Findings {
  const sorted = timings.map(({ ms }) => Math.round(ms)).sort((a, b) => a - b)
  const percentile = (share: number) => sorted[Math.ceil(sorted.length * share) - 1] ?? 0
  const medianMs = percentile(0.5)
  const p95Ms = percentile(0.95)

  // We assume that the slowest connection started a new isolate, and the median one did not.
  const coldStartMs = percentile(1) - medianMs

  const isComplete = timings.length === CONNECTIONS
  const skipReason = isAtCloudflare ? undefined : NEEDS_CLOUDFLARE

  return [
    judge({
      title: 'Cold start',
      goal: `below ${COLD_START_GOAL_MS} ms`,
      measured: `The slowest of ${timings.length} new connections took ${coldStartMs} ms longer than the median.`,
      isMet: isComplete && coldStartMs < COLD_START_GOAL_MS,
      advice:
        'Run this right after a deploy, when isolates are cold. `npx wrangler check startup` shows where the time goes.',
      skipReason,
    }),
    judge({
      title: 'Latency from here',
      goal: `p95 below ${LATENCY_GOAL_MS} ms`,
      measured: `p95 is ${p95Ms} ms, and the median ${medianMs} ms.`,
      isMet: isComplete && p95Ms < LATENCY_GOAL_MS,
      advice: 'Compare with another network. A VPN or a mobile network adds its own delay.',
      skipReason,
    }),
  ]
}

// ---- the edges to which clients fail over

function checkOtherEdges({ platform, bootstrap }: Examination): Promise<Findings> {
  const others = bootstrap?.relays.filter(({ url }) => url !== platform.url.origin) ?? []
  const findings = others.map(({ url }) => {
    const outcome = outcomes(url, `Health of ${url}`, 'every edge in EDGES is healthy')
    return examineHealth(platform, `${url}/health`, outcome)
  })

  return Promise.all(findings)
}

// ---- the application's site

/** Checks that Cloudflare caches, compresses and announces the files of the start page. */
async function checkSite(startPage: URL, isAtCloudflare: boolean): Promise<Findings> {
  const page = await download(startPage)
  const responses = await requestFiles(startPage, page.text)

  const hits = responses.filter((headers) => headers.get('CF-Cache-Status') === 'HIT').length
  const encoding = responses.map((headers) => headers.get('Content-Encoding')).find(Boolean)
  const hasHttp3 = page.headers.get('Alt-Svc')?.includes('h3') === true
  const mayHaveHints = page.headers.has('Link') && !startPage.hostname.endsWith('.workers.dev')
  const hasHints = isAtCloudflare && mayHaveHints && (await hasEarlyHints(startPage))

  // Each of these is a reason to skip a check, or undefined if it does not apply.
  const noCloudflare = isAtCloudflare ? undefined : NEEDS_CLOUDFLARE
  const noFiles =
    responses.length > 0 ? undefined : 'The start page has no script or style of its own.'
  const noHints = mayHaveHints ? undefined : 'They need a site on your own domain.'

  return [
    judge({
      title: 'Cache hits',
      goal: `above ${CACHE_HITS_GOAL * 100} % of the site's files`,
      measured: `${hits} of ${responses.length} requests.`,
      isMet: hits > CACHE_HITS_GOAL * FILE_REQUESTS,
      advice: 'Files must not pass the Worker. Check `run_worker_first` in wrangler.toml.',
      skipReason: noCloudflare ?? noFiles,
    }),
    judge({
      title: 'Compression',
      goal: 'scripts and styles are compressed',
      measured: encoding ? `Uses ${encoding}.` : 'None.',
      isMet: Boolean(encoding),
      advice: 'Check the compression rules of your domain at Cloudflare.',
      skipReason: noCloudflare ?? noFiles,
    }),
    judge({
      title: 'HTTP/3',
      goal: 'the site offers it',
      measured: hasHttp3 ? 'Offered.' : 'Not offered.',
      isMet: hasHttp3,
      advice: 'Switch it on in the speed settings of your domain at Cloudflare.',
      skipReason: noCloudflare,
    }),
    judge({
      title: 'Early hints',
      goal: 'status 103 comes before the start page',
      measured: hasHints ? 'Received.' : 'Not received.',
      isMet: hasHints,
      advice: 'Switch them on in the speed settings of your domain at Cloudflare.',
      skipReason: noCloudflare ?? noFiles ?? noHints,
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
    const { headers } = await download(files[responses.length % files.length] as URL)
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

// ---- the edge's own metrics

/** A goal as GET /network/metrics reports it. The CLI must not import the monitoring feature. */
interface MetricGoal {
  readonly name: string
  readonly goal: string
  readonly value: string
  readonly state: 'met' | 'missed' | 'unknown'
  readonly advice: string
  readonly needsCloudflare: boolean
}

async function checkMetrics(edge: URL, isAtCloudflare: boolean): Promise<Findings> {
  if (findAdminToken(edge) === undefined) {
    const { skipped } = outcomes('metrics', 'Metrics of the last day')
    return skipped('Cannot be read.', 'Set ADMIN_TOKEN in the environment.')
  }

  const api = new AdminApi(edge.href, 'doctor')
  const { goals, hasWebhook } = await api.request<{ goals: MetricGoal[]; hasWebhook: boolean }>(
    'GET',
    'network/metrics',
    { range: 'day' },
  )

  const alerts = judge({
    title: 'Alerts',
    goal: 'a webhook gets them',
    measured: `ALERT_URL is ${hasWebhook ? 'set' : 'not set'}.`,
    isMet: hasWebhook,
    advice: 'Set the secret ALERT_URL.',
  })

  return [...goals.map((goal) => judgeMetric(goal, isAtCloudflare)), alerts]
}

function judgeMetric(metric: MetricGoal, isAtCloudflare: boolean): Finding {
  const { name, goal, value, state, advice, needsCloudflare } = metric
  const whyNoData =
    needsCloudflare && !isAtCloudflare
      ? NEEDS_CLOUDFLARE
      : 'No data. Run this again once the edge has had some traffic.'

  return judge({
    title: `Last day, ${name}`,
    goal,
    measured: `${value}.`,
    isMet: state === 'met',
    advice,
    skipReason: state === 'unknown' ? whyNoData : undefined,
  })
}
