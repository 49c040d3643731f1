// `npx waypost doctor --deployed`: compares a deployment with its goals. It measures from here, and reads the edge's own figures.

import { get as httpGet } from 'node:http'
import { get as httpsGet } from 'node:https'
import { AdminApi, findAdminToken } from './admin-api.ts'
import { CommandError } from './command-error.ts'
import { askEdge, askHealth, meet, QUOTA_ADVICE, turnState } from './doctor.ts'
import { type Row, siteRows } from './doctor-site.ts'

const CONNECTIONS = 20
const TIMEOUT_MS = 10_000
const COLD_START_MS = 50
const LATENCY_MS = 50
const MESSAGE_MS = 1_000
const STATES = { met: 'ok', missed: 'MISSED', unknown: 'no data', deploy: 'needs a real deploy' }
/** Only Cloudflare tells the edge these round trips. */
const OF_CLOUDFLARE = 'edge latency'

/** Throws a CommandError after the last row if a goal is missed. */
export async function doctorDeployed(url: string | undefined): Promise<void> {
  if (url === undefined || !/^https?:/.test(url) || !URL.canParse(url))
    throw new CommandError(
      'doctor --deployed needs the address of an edge.',
      'For example: npx waypost doctor --deployed https://my-app.example/edge',
    )
  const base = new URL(url.replace(/\/*$/, '/'))
  const timings = await timeConnections(base)
  const { bootstrap } = await askEdge(base)
  const isDeployed = timings.some(({ isCloudflare }) => isCloudflare)
  if (!isDeployed)
    process.stdout.write('This edge does not run at Cloudflare, so some rows need a real deploy.\n')
  const others = bootstrap.relays.map((relay) => relay.url).filter((other) => other !== base.origin)
  const checks = [
    () => latencyRows(timings, isDeployed),
    () => Promise.all([base.href, ...others.map((other) => `${other}/`)].map(healthRow)),
    () => peerRows(base, bootstrap.access),
    () => siteRows(base, isDeployed),
    () => metricRows(base, isDeployed),
  ]
  let missed = 0
  for (const check of checks)
    for (const { name, state, goal, figure, advice } of await check()) {
      const lines = [
        `goal    ${goal}`,
        `figure  ${figure || 'not measured'}`,
        `advice  ${state === 'met' ? 'Nothing to do.' : advice}`,
      ]
      process.stdout.write(`\n${name}: ${STATES[state]}\n${lines.map((line) => `  ${line}\n`).join('')}`)
      if (state === 'missed') missed++
    }
  if (missed > 0) throw new CommandError(`${missed} of the goals ${missed === 1 ? 'is' : 'are'} missed.`)
  process.stdout.write('\nNo goal is missed.\n')
}

interface Timing {
  /** From the end of the handshakes to the first byte of the answer. */
  readonly ms: number
  readonly isCloudflare: boolean
}

/** Each request has a connection of its own. Requests that fail are left out, and `askEdge` says why. */
async function timeConnections(base: URL): Promise<Timing[]> {
  const isSecure = base.protocol === 'https:'
  const timings: Timing[] = []
  while (timings.length < CONNECTIONS) {
    const timing = await new Promise<Timing | undefined>((resolve) => {
      let sentAtMs = 0
      const options = { agent: false, signal: AbortSignal.timeout(TIMEOUT_MS) }
      const request = (isSecure ? httpsGet : httpGet)(new URL('v1/bootstrap', base), options, (response) => {
        resolve({ ms: performance.now() - sentAtMs, isCloudflare: 'cf-ray' in response.resume().headers })
      })
      request.on('socket', (socket) =>
        socket.once(isSecure ? 'secureConnect' : 'connect', () => (sentAtMs = performance.now())),
      )
      request.on('error', () => resolve(undefined))
    })
    if (timing === undefined) break
    timings.push(timing)
  }
  return timings
}

function latencyRows(timings: readonly Timing[], isDeployed: boolean): Row[] {
  const sorted = timings.map(({ ms }) => Math.round(ms)).sort((a, b) => a - b)
  const [median = 0, p95 = 0, slowest = 0] = [0.5, 0.95, 1].map(
    (share) => sorted[Math.ceil(sorted.length * share) - 1],
  )
  const judge = (isMet: boolean) =>
    !isDeployed ? 'deploy' : isMet && sorted.length === CONNECTIONS ? 'met' : 'missed'
  return [
    {
      name: 'cold start',
      goal: `below ${COLD_START_MS} ms`,
      figure: `the slowest of ${sorted.length} new connections took ${slowest - median} ms longer than the median`,
      state: judge(slowest - median < COLD_START_MS),
      advice:
        'Run this right after a deploy, when isolates are cold. `npx wrangler check startup` shows where the time goes.',
    },
    {
      name: 'latency from here',
      goal: `p95 below ${LATENCY_MS} ms`,
      figure: `p95 is ${p95} ms, the median ${median} ms`,
      state: judge(p95 < LATENCY_MS),
      advice: 'Compare with another network. A VPN or a mobile network adds its own delay.',
    },
  ]
}

async function healthRow(edge: string): Promise<Row> {
  const { status = 'no answer', reason } = (await askHealth(edge)) ?? {}
  return {
    name: `health of ${edge}`,
    goal: 'its objects answer, and it has quota left',
    figure: reason === undefined ? status : `${status}: ${reason}`,
    state: status === 'ok' ? 'met' : 'missed',
    advice:
      status === 'quota'
        ? QUOTA_ADVICE
        : 'Read the log of that Worker, and see cloudflarestatus.com. Remove an edge that is gone from EDGES.',
  }
}

async function peerRows(base: URL, access: string): Promise<Row[]> {
  const meeting = { name: 'two clients meet', goal: `the first message within ${MESSAGE_MS} ms` }
  const turn = { name: 'TURN', goal: 'a server accepts the credentials' }
  if (access !== 'open' && !process.env.TOKEN_SECRET)
    return [meeting, turn].map((row) => ({
      ...row,
      figure: '',
      state: 'unknown',
      advice: 'The edge is closed. Set TOKEN_SECRET in the environment.',
    }))
  try {
    const met = await meet(base)
    const figure = `TURN ${await turnState(met.turn)}`
    const state = figure === 'TURN works' ? 'met' : /not set up|over UDP/.test(figure) ? 'unknown' : 'missed'
    return [
      {
        ...meeting,
        figure: `${met.messageMs} ms`,
        state: met.messageMs < MESSAGE_MS ? 'met' : 'missed',
        advice: 'Check that ROOM_REGION is empty, or near your users.',
      },
      {
        ...turn,
        figure,
        state,
        advice: 'Calls behind strict NATs need TURN. docs/operations.md says how to set it up.',
      },
    ]
  } catch (error) {
    if (!(error instanceof CommandError)) throw error
    return [{ ...meeting, figure: error.message, state: 'missed', advice: error.hint }]
  }
}

async function metricRows(base: URL, isDeployed: boolean): Promise<Row[]> {
  const row = {
    name: 'metrics of the last day',
    goal: 'errors, latency by region, availability, loss and partitions',
  }
  if (findAdminToken(base) === undefined)
    return [{ ...row, figure: '', state: 'unknown', advice: 'Set ADMIN_TOKEN in the environment.' }]
  const { goals, hasWebhook } = await new AdminApi(base.href, 'doctor').ask<{
    goals: (Omit<Row, 'figure'> & { value: string })[]
    hasWebhook: boolean
  }>('GET', 'network/metrics', { range: 'day' })
  const rows = goals.map(({ value: figure, ...rest }): Row => {
    const goal = { ...rest, figure }
    const name = `${goal.name}, last day`
    if (goal.state !== 'unknown') return { ...goal, name }
    const state = goal.name === OF_CLOUDFLARE && !isDeployed ? 'deploy' : 'unknown'
    return { ...goal, name, state, advice: 'Ask again when the edge has had users.' }
  })
  const alerts = { name: 'alerts', goal: 'a webhook gets them', advice: 'Set the secret ALERT_URL.' }
  return [
    ...rows,
    {
      ...alerts,
      figure: `ALERT_URL is ${hasWebhook ? 'set' : 'not set'}`,
      state: hasWebhook ? 'met' : 'missed',
    },
  ]
}
