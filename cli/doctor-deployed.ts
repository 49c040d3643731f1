// `npx waypost doctor --deployed` compares a deployment with its performance goals, using
// measurements taken from this machine and the edge's own metrics.

import { get as httpGet } from 'node:http'
import { connect } from 'node:http2'
import { get as httpsGet } from 'node:https'
import { AdminApi, edgeUrl, findAdminToken, QUOTA_ADVICE } from './admin-api.ts'
import { CommandError } from './command-error.ts'
import { checkTurn, fetchBootstrap, fetchHealth, meet, NEEDS_TOKEN, type Venue } from './doctor.ts'

interface Row {
  readonly name: string
  readonly goal: string
  /** Empty if nothing was measured. */
  readonly measured: string
  /** `deploy` means that the goal can be checked only on an edge deployed to Cloudflare. */
  readonly state: 'met' | 'missed' | 'unknown' | 'deploy'
  readonly advice: string
}

const TIMEOUT_MS = 10_000
const FILE_REQUESTS = 10
const HITS_GOAL = 0.8
const NO_SITE = {
  measured: '',
  state: 'unknown',
  advice: 'The start page of this origin has no script or style of its own.',
} as const

const load = (url: URL) =>
  fetch(url, {
    headers: { 'Accept-Encoding': 'br, gzip' },
    signal: AbortSignal.timeout(TIMEOUT_MS),
  })
    .then(async (response) => ({ headers: response.headers, text: await response.text() }))
    .catch(() => ({ headers: new Headers(), text: '' }))

async function siteRows(base: URL, isDeployed: boolean): Promise<Row[]> {
  const start = new URL('/', base)
  const page = await load(start)
  const paths = [...page.text.matchAll(/(?:src|href)="([^":]+\.(?:js|css))"/g)].map(
    ([, path]) => new URL(path ?? '', start),
  )
  const files = paths.filter(({ origin }) => origin === start.origin)
  const responses: Headers[] = []

  for (let at = 0; files.length > 0 && at < FILE_REQUESTS; at++) {
    responses.push((await load(files[at % files.length] as URL)).headers)
  }

  const hits = responses.filter((headers) => headers.get('CF-Cache-Status') === 'HIT').length
  const encoding = responses.map((headers) => headers.get('Content-Encoding')).find(Boolean)
  const resultOf = (isMet: boolean, measured: string) =>
    isDeployed
      ? ({ measured, state: isMet ? 'met' : 'missed' } as const)
      : ({ measured: '', state: 'deploy' } as const)
  const resultForFiles = (isMet: boolean, measured: string) =>
    isDeployed && files.length === 0 ? NO_SITE : resultOf(isMet, measured)
  const hasHttp3 = page.headers.get('Alt-Svc')?.includes('h3') === true
  const hasHints = isDeployed && page.headers.has('Link') && (await hasEarlyHints(start))

  return [
    {
      name: 'cache hits',
      goal: `above ${HITS_GOAL * 100} % of the site's files`,
      advice: 'Files must not pass the Worker. Check `run_worker_first` in wrangler.toml.',
      ...resultForFiles(
        hits > HITS_GOAL * FILE_REQUESTS,
        `${hits} of ${responses.length} requests`,
      ),
    },
    {
      name: 'compression',
      goal: 'scripts and styles are compressed',
      advice: 'Check the compression rules of your domain at Cloudflare.',
      ...resultForFiles(Boolean(encoding), encoding ?? 'none'),
    },
    {
      name: 'HTTP/3',
      goal: 'the site offers it',
      advice: 'Switch it on in the speed settings of your domain at Cloudflare.',
      ...resultOf(hasHttp3, hasHttp3 ? 'offered' : 'not offered'),
    },
    {
      name: 'early hints',
      goal: 'status 103 comes before the start page',
      advice:
        'They need a site on your own domain, with Early Hints switched on in its speed settings.',
      ...resultForFiles(hasHints, hasHints ? 'received' : 'not received'),
      ...(isDeployed &&
        (!page.headers.has('Link') || start.hostname.endsWith('.workers.dev')) && {
          state: 'unknown',
        }),
    },
  ]
}

/** Cloudflare sends early hints only over HTTP/2 and HTTP/3, and only for page navigations. */
function hasEarlyHints(start: URL): Promise<boolean> {
  const session = connect(start)
  return new Promise<boolean>((resolve) => {
    const no = () => resolve(false)
    const headers = { accept: 'text/html', 'sec-fetch-mode': 'navigate' }
    const request = session
      .on('error', no)
      .request(headers, { signal: AbortSignal.timeout(TIMEOUT_MS) })
    request.on('headers', (early) => early[':status'] === 103 && resolve(true))
    request.on('response', no).on('error', no).on('close', no)
  }).finally(() => session.destroy())
}

const CONNECTIONS = 20
const COLD_START_MS = 50
const LATENCY_MS = 50
const MESSAGE_MS = 1_000
const STATES = { met: 'ok', missed: 'MISSED', unknown: 'no data', deploy: 'needs a real deploy' }

/** Prints the result of every check, and then throws a CommandError if any goal was missed. */
export async function doctorDeployed(url: string | undefined, venue: Venue = {}): Promise<void> {
  const base = edgeUrl(url, 'npx waypost doctor --deployed https://my-app.example/edge')
  const timings = await timeConnections(base)
  const { bootstrap } = await fetchBootstrap(base)
  const isDeployed = timings.some(({ isCloudflare }) => isCloudflare)
  if (!isDeployed) {
    process.stdout.write('This edge does not run at Cloudflare, so some rows need a real deploy.\n')
  }

  const others = bootstrap.relays.map((relay) => relay.url).filter((other) => other !== base.origin)
  const checks = [
    () => latencyRows(timings, isDeployed),
    () => Promise.all([base.href, ...others.map((other) => `${other}/`)].map(healthRow)),
    () => peerRows(base, bootstrap.access, venue),
    () => siteRows(base, isDeployed),
    () => metricRows(base, isDeployed),
  ]

  let missed = 0
  for (const check of checks) {
    for (const { name, state, goal, measured, advice } of await check()) {
      const lines = [
        `goal    ${goal}`,
        `result  ${measured || 'not measured'}`,
        `advice  ${state === 'met' ? 'Nothing to do.' : advice}`,
      ]

      process.stdout.write(
        `\n${name}: ${STATES[state]}\n${lines.map((line) => `  ${line}\n`).join('')}`,
      )

      if (state === 'missed') {
        missed++
      }
    }
  }

  if (missed > 0) {
    throw new CommandError(`${missed} of the goals ${missed === 1 ? 'is' : 'are'} missed.`)
  }

  process.stdout.write('\nNo goal is missed.\n')
}

interface Timing {
  /** The time from the end of the TCP and TLS handshakes to the first byte of the response. */
  readonly ms: number
  readonly isCloudflare: boolean
}

/**
 * Times requests, each on a new connection. It stops silently at the first failure, because
 * `fetchBootstrap` reports the cause afterwards.
 */
async function timeConnections(base: URL): Promise<Timing[]> {
  const isSecure = base.protocol === 'https:'
  const timings: Timing[] = []
  while (timings.length < CONNECTIONS) {
    const timing = await new Promise<Timing | undefined>((resolve) => {
      let sentAtMs = 0
      const options = { agent: false, signal: AbortSignal.timeout(TIMEOUT_MS) }
      const request = (isSecure ? httpsGet : httpGet)(
        new URL('v1/bootstrap', base),
        options,
        (response) => {
          resolve({
            ms: performance.now() - sentAtMs,
            isCloudflare: 'cf-ray' in response.resume().headers,
          })
        },
      )

      request.on('socket', (socket) =>
        socket.once(isSecure ? 'secureConnect' : 'connect', () => (sentAtMs = performance.now())),
      )
      request.on('error', () => resolve(undefined))
    })

    if (timing === undefined) {
      break
    }

    timings.push(timing)
  }

  return timings
}

function latencyRows(timings: readonly Timing[], isDeployed: boolean): Row[] {
  const sorted = timings.map(({ ms }) => Math.round(ms)).sort((a, b) => a - b)
  const [median = 0, p95 = 0, slowest = 0] = [0.5, 0.95, 1].map(
    (share) => sorted[Math.ceil(sorted.length * share) - 1],
  )
  const stateOf = (isMet: boolean) =>
    !isDeployed ? 'deploy' : isMet && sorted.length === CONNECTIONS ? 'met' : 'missed'

  return [
    {
      name: 'cold start',
      goal: `below ${COLD_START_MS} ms`,
      measured: `the slowest of ${sorted.length} new connections took ${slowest - median} ms longer than the median`,
      state: stateOf(slowest - median < COLD_START_MS),
      advice:
        'Run this right after a deploy, when isolates are cold. `npx wrangler check startup` shows where the time goes.',
    },
    {
      name: 'latency from here',
      goal: `p95 below ${LATENCY_MS} ms`,
      measured: `p95 is ${p95} ms, the median ${median} ms`,
      state: stateOf(p95 < LATENCY_MS),
      advice: 'Compare with another network. A VPN or a mobile network adds its own delay.',
    },
  ]
}

async function healthRow(edge: string): Promise<Row> {
  const { status = 'no answer', reason } = (await fetchHealth(edge)) ?? {}
  return {
    name: `health of ${edge}`,
    goal: 'its objects answer, and it has quota left',
    measured: reason === undefined ? status : `${status}: ${reason}`,
    state: status === 'ok' ? 'met' : 'missed',
    advice:
      status === 'quota'
        ? QUOTA_ADVICE
        : 'Read the log of that Worker, and see cloudflarestatus.com. Remove an edge that is gone from EDGES.',
  }
}

async function peerRows(base: URL, access: string, venue: Venue): Promise<Row[]> {
  const meeting = { name: 'two clients meet', goal: `the first message within ${MESSAGE_MS} ms` }
  const turn = { name: 'TURN', goal: 'a server accepts the credentials' }

  try {
    const met = await meet(base, access, venue)
    const advice = `The edge is closed. ${NEEDS_TOKEN}.`

    if (met === undefined) {
      return [meeting, turn].map((row) => ({ ...row, measured: '', state: 'unknown', advice }))
    }

    const { works, text } = await checkTurn(met.turn)
    return [
      {
        ...meeting,
        measured: `${met.messageMs} ms`,
        state: met.messageMs < MESSAGE_MS ? 'met' : 'missed',
        advice: 'Check that ROOM_REGION is empty, or near your users.',
      },
      {
        ...turn,
        measured: `TURN ${text}`,
        state: works === undefined ? 'unknown' : works ? 'met' : 'missed',
        advice: 'Calls behind strict NATs need TURN. The Operations guide says how to set it up.',
      },
    ]
  } catch (error) {
    if (!(error instanceof CommandError)) {
      throw error
    }

    return [{ ...meeting, measured: error.message, state: 'missed', advice: error.hint }]
  }
}

async function metricRows(base: URL, isDeployed: boolean): Promise<Row[]> {
  const row = {
    name: 'metrics of the last day',
    goal: 'errors, latency by region, availability, loss and partitions',
  }

  if (findAdminToken(base) === undefined) {
    return [
      { ...row, measured: '', state: 'unknown', advice: 'Set ADMIN_TOKEN in the environment.' },
    ]
  }

  const { goals, hasWebhook } = await new AdminApi(base.href, 'doctor').request<{
    goals: (Omit<Row, 'measured'> & { value: string; needsCloudflare: boolean })[]
    hasWebhook: boolean
  }>('GET', 'network/metrics', { range: 'day' })
  const rows = goals.map(({ value: measured, needsCloudflare, ...rest }): Row => {
    const goal = { ...rest, measured }
    const name = `${goal.name}, last day`

    if (goal.state !== 'unknown') {
      return { ...goal, name }
    }

    const state = needsCloudflare && !isDeployed ? 'deploy' : 'unknown'
    return { ...goal, name, state, advice: 'Run this again once the edge has had some traffic.' }
  })

  const alerts = {
    name: 'alerts',
    goal: 'a webhook gets them',
    advice: 'Set the secret ALERT_URL.',
  }

  return [
    ...rows,
    {
      ...alerts,
      measured: `ALERT_URL is ${hasWebhook ? 'set' : 'not set'}`,
      state: hasWebhook ? 'met' : 'missed',
    },
  ]
}
