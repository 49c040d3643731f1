// Compares the metrics with their goals and thresholds, and says what to do. The dashboard, the doctor and alerts show these sentences.

import { type Metrics, sumMetrics } from '../core/edge/metrics.ts'
import { ALERT_EVENTS_MIN, ALERT_SAMPLES_MIN, GOALS, THRESHOLDS } from './limits.ts'
import { countOf, countsOf, labelsOf, percentileOf, ratesOf, regionsOf, shareOf } from './metrics.ts'

export const GOAL_STATES = ['met', 'missed', 'unknown'] as const

export interface Goal {
  readonly name: string
  readonly goal: string
  /** Empty if there were no samples. */
  readonly value: string
  readonly state: (typeof GOAL_STATES)[number]
  readonly advice: string
  /** The value is past its threshold, with enough samples for an alert. */
  readonly isAlarming: boolean
}

interface Finding {
  readonly value: string
  readonly isMet: boolean
  readonly isAlarming: boolean
}

interface Check {
  readonly goal: string
  readonly advice: string
  find(metrics: Metrics): Finding | undefined
}

const percent = (share: number) => `${Number((100 * share).toFixed(3))} %`

const CHECKS: Readonly<Record<string, Check>> = {
  errors: {
    goal: `below ${percent(GOALS.errors)} of requests`,
    advice:
      'Open /health and the log of the Worker. If this began with a deploy, run `npx wrangler rollback`.',
    find: errors,
  },
  'edge latency': {
    goal: `p95 below ${GOALS.edgeRttMs} ms in each region`,
    advice:
      'This is the path from users to Cloudflare. If it has grown, see cloudflarestatus.com for that region.',
    find: edgeLatency,
  },
  availability: {
    goal: `${percent(GOALS.availability)} of the clients' time`,
    advice: 'Clients had no edge. Give `connect()` a second edge, on another account.',
    find: availability,
  },
  'link latency': {
    goal: `p95 below ${GOALS.linkRttMs} ms inside each region`,
    advice: 'Relayed links pass their room. Set up TURN, and check that ROOM_REGION is near your users.',
    find: linkLatency,
  },
  loss: {
    goal: `below ${percent(GOALS.loss)} of messages`,
    advice: 'Peers did not acknowledge messages in time. Look at the refusals and the errors of clients.',
    find: loss,
  },
  partitions: {
    goal: 'each room in one part',
    advice: 'Groups in a room have no link between them. Look at the graph on the Network page.',
    find: partitions,
  },
}

export function goalsOf(metrics: Metrics): Goal[] {
  return Object.entries(CHECKS).map(([name, { goal, advice, find }]) => {
    const { value = '', isMet, isAlarming = false } = find(metrics) ?? {}
    const state = isMet === undefined ? 'unknown' : isMet ? 'met' : 'missed'
    return { name, goal, value, state, advice, isAlarming }
  })
}

/** An outage interrupts many clients in the same minute. Single clients lose their own networks all the time. */
export const isOutage = (minute: Metrics) => countOf(minute, 'interrupted') >= ALERT_EVENTS_MIN

/** Returns the alerts for the sum of the last minutes, and for each minute of the last hour. */
export function thresholdAlerts(recent: Metrics, minutes: readonly Metrics[]) {
  const wasOutage = minutes.some(isOutage)
  return Object.entries(CHECKS).flatMap(([name, { goal, advice, find }]) => {
    const found = name !== 'availability' ? find(recent) : wasOutage ? find(sumMetrics(minutes)) : undefined
    return found?.isAlarming ? [{ name, text: `${found.value}. The goal is ${goal}. ${advice}` }] : []
  })
}

function errors(metrics: Metrics): Finding | undefined {
  const share = ratesOf(metrics).errors
  if (share === null) return undefined
  const [[route] = [], [objectClass] = [], [region] = []] = (
    ['failedRoute', 'failedClass', 'errors'] as const
  ).map((kind) => countsOf(metrics, kind)[0])
  const causes = [
    route && `, most at ${route}`,
    region !== undefined && region !== 'unknown' && `, most in ${region}`,
    share > 0 && objectClass && `. Calls of ${objectClass} fail`,
  ]
  return {
    value: `${percent(share)} of requests failed${causes.filter(Boolean).join('')}`,
    isMet: share < GOALS.errors,
    isAlarming: share >= THRESHOLDS.errors && countOf(metrics, 'errors') >= ALERT_EVENTS_MIN,
  }
}

/** Regions with enough samples come first, so that a few slow users cannot hide a slow region. */
function slowest(metrics: Metrics, kind: 'edgeRtt' | 'linkRtt', labels: readonly string[]) {
  const all = labels.map((label) => {
    const { ms, samples } = percentileOf(metrics, kind, 0.95, label)
    return { label, ms: ms ?? 0, isSure: samples >= ALERT_SAMPLES_MIN }
  })
  return all.sort((a, b) => Number(b.isSure) - Number(a.isSure) || b.ms - a.ms)[0]
}

function edgeLatency(metrics: Metrics): Finding | undefined {
  const worst = slowest(metrics, 'edgeRtt', labelsOf(metrics, 'edgeRtt'))
  return (
    worst && {
      value: `The p95 is ${worst.ms} ms in the slowest region, ${worst.label}`,
      isMet: worst.ms < GOALS.edgeRttMs,
      isAlarming: worst.isSure && worst.ms >= THRESHOLDS.edgeRttMs,
    }
  )
}

function linkLatency(metrics: Metrics): Finding | undefined {
  const inside = labelsOf(metrics, 'linkRtt').filter((pair) => new Set(pair.split('/')).size === 1)
  const worst = slowest(metrics, 'linkRtt', inside)
  return (
    worst && {
      value: `The p95 is ${worst.ms} ms in the slowest region, ${worst.label.split('/')[0]}`,
      isMet: worst.ms < GOALS.linkRttMs,
      isAlarming: false,
    }
  )
}

function availability(metrics: Metrics): Finding | undefined {
  const share = ratesOf(metrics).availability
  if (share === null) return undefined
  return {
    value: `Clients had an edge for ${percent(share)} of their time`,
    isMet: share >= GOALS.availability,
    isAlarming: share < THRESHOLDS.availability,
  }
}

function loss(metrics: Metrics): Finding | undefined {
  const regions = regionsOf(metrics).flatMap((region) => {
    const share = ratesOf(metrics, region).loss
    const isSure = countOf(metrics, 'lossy', region) >= ALERT_EVENTS_MIN
    return share === null ? [] : [{ region, share, isAlarming: isSure && share >= THRESHOLDS.loss }]
  })
  const [worst] = regions.sort((a, b) => Number(b.isAlarming) - Number(a.isAlarming) || b.share - a.share)
  return (
    worst && {
      value: `${percent(worst.share)} of messages were not delivered in the worst region, ${worst.region}`,
      isMet: worst.share < GOALS.loss,
      isAlarming: worst.isAlarming,
    }
  )
}

function partitions(metrics: Metrics): Finding | undefined {
  const split = countOf(metrics, 'rooms', 'split')
  const share = shareOf(split, countOf(metrics, 'rooms'))
  if (share === null) return undefined
  const diameter = Math.max(0, ...labelsOf(metrics, 'diameter').map(Number))
  return {
    value: `${percent(share)} of rooms were in several parts. The largest diameter is ${diameter}`,
    isMet: split === 0,
    isAlarming: share >= THRESHOLDS.split && split >= ALERT_EVENTS_MIN,
  }
}
