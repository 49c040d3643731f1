// The checks that `npx waypost doctor --deployed` adds. They compare a deployment with its
// performance goals, using measurements from this machine and the edge's own metrics.

import { get as httpGet } from 'node:http'
import { get as httpsGet } from 'node:https'
import { examineHealth } from '../client/core/doctor/edge-checks.ts'
import type { Check, Examination, Findings } from '../client/core/doctor/examination.ts'
import { type Finding, outcomes } from '../client/core/doctor/finding.ts'
import { REQUEST_TIMEOUT_MS } from '../client/core/doctor/request.ts'
import { AdminApi, findAdminToken } from './admin-api.ts'
import { judge, NEEDS_CLOUDFLARE } from './doctor-measurement.ts'
import { checkSite } from './doctor-site.ts'

const CONNECTIONS = 20
const COLD_START_GOAL_MS = 50
const LATENCY_GOAL_MS = 50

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
  const slowestMs = percentile(1)
  const coldStartMs = slowestMs - medianMs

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
