// Compares the metrics with their goals and alert thresholds, and gives advice. The dashboard, the
// doctor and alerts all show these texts.

import { type Metrics, sumMetrics } from '../core/edge/metrics.ts'
import {
  countOf,
  countsOf,
  labelsOf,
  percentileOf,
  ratesOf,
  regionsOf,
  shareOf,
} from './metrics.ts'

const GOALS = { edgeRttMs: 50, errors: 0.001, availability: 0.9999, linkRttMs: 100, loss: 0.001 }
const THRESHOLDS = { edgeRttMs: 150, errors: 0.01, availability: 0.999, loss: 0.01, split: 0.1 }
/**
 * Minimum number of events needed to raise an alert. Depending on the alert, the events are failed
 * requests, reports of lost messages, partitioned rooms, or clients interrupted within one minute.
 */
const ALERT_EVENTS_MIN = 10
/** Minimum number of samples from a region before a latency alert is raised. */
const ALERT_SAMPLES_MIN = 100

export const GOAL_STATES = ['met', 'missed', 'unknown'] as const

export interface Goal {
  readonly name: string
  readonly goal: string
  /** The measured value, as text. Empty if there were no samples. */
  readonly value: string
  readonly state: (typeof GOAL_STATES)[number]
  readonly advice: string
  /** True if the value has crossed its alert threshold and is based on enough samples. */
  readonly isAlarming: boolean
  /** True if only Cloudflare can take the measurement, so a local edge never has samples. */
  readonly needsCloudflare: boolean
}

interface Finding {
  readonly value: string
  readonly isMet: boolean
  readonly isAlarming: boolean
}

interface Check {
  readonly goal: string
  readonly advice: string
  readonly needsCloudflare?: boolean
  find(metrics: Metrics): Finding | undefined
}

const percent = (share: number) => `${Number((100 * share).toFixed(3))} %`
const inRegion = (rank: string, region = 'unknown') =>
  region === 'unknown'
    ? ' among clients whose region is unknown'
    : ` in the ${rank} region, ${region}`

const CHECKS: Readonly<Record<string, Check>> = {
  errors: {
    goal: `below ${percent(GOALS.errors)} of requests`,
    advice:
      "Check /health and the Worker's logs. If this began with a deploy, undo it (on Cloudflare: `npx wrangler rollback`).",
    find: errors,
  },
  'edge latency': {
    goal: `p95 below ${GOALS.edgeRttMs} ms in each region`,
    advice:
      'This is the latency between users and Cloudflare. If it has increased, check cloudflarestatus.com for that region.',
    needsCloudflare: true,
    find: edgeLatency,
  },
  availability: {
    goal: `at least ${percent(GOALS.availability)}`,
    advice:
      'To stay online during an outage, pass `connect()` a second edge that runs on another account or server.',
    find: availability,
  },
  'link latency': {
    goal: `p95 below ${GOALS.linkRttMs} ms inside each region`,
    advice:
      'Relayed links take a detour through their room. Set up TURN, and check that ROOM_REGION is near your users.',
    find: linkLatency,
  },
  loss: {
    goal: `below ${percent(GOALS.loss)} of messages`,
    advice:
      'These messages timed out, were rejected, or were on their way when the recipient disappeared. Some may still have arrived. Check the refusals and client errors.',
    find: loss,
  },
  partitions: {
    goal: 'no partitioned rooms',
    advice:
      'Some members of a room have no links to the others. Check the topology on the Network page.',
    find: partitions,
  },
}

export function goalsOf(metrics: Metrics): Goal[] {
  return Object.entries(CHECKS).map(([name, { goal, advice, needsCloudflare = false, find }]) => {
    const { value = '', isMet, isAlarming = false } = find(metrics) ?? {}
    const state = isMet === undefined ? 'unknown' : isMet ? 'met' : 'missed'
    return { name, goal, value, state, advice, isAlarming, needsCloudflare }
  })
}

/**
 * A minute counts as an outage only if many clients lost their connection during it, because
 * individual clients lose their network all the time.
 */
export const isOutage = (minute: Metrics) => countOf(minute, 'interrupted') >= ALERT_EVENTS_MIN

/**
 * Returns the alerts to raise. Availability is evaluated over `minutes` (the last hour), and
 * everything else over `recent`.
 */
export function thresholdAlerts(recent: Metrics, minutes: readonly Metrics[]) {
  const wasOutage = minutes.some(isOutage)
  return Object.entries(CHECKS).flatMap(([name, { goal, advice, find }]) => {
    const found =
      name !== 'availability' ? find(recent) : wasOutage ? find(sumMetrics(minutes)) : undefined
    return found?.isAlarming
      ? [{ name, text: `${found.value}. The goal is ${goal}. ${advice}` }]
      : []
  })
}

function errors(metrics: Metrics): Finding | undefined {
  const share = ratesOf(metrics).errors
  if (share === null) {
    return undefined
  }

  const [[route] = [], [objectClass] = [], [region] = []] = (
    ['failedRoute', 'failedClass', 'errors'] as const
  ).map((kind) => countsOf(metrics, kind)[0])
  const causes = [
    route && `, mostly at ${route}`,
    region !== undefined && region !== 'unknown' && `, mostly in ${region}`,
    share > 0 && objectClass && `. Calls to ${objectClass} are failing`,
  ]

  return {
    value: `${percent(share)} of requests failed${causes.filter(Boolean).join('')}`,
    isMet: share < GOALS.errors,
    isAlarming: share >= THRESHOLDS.errors && countOf(metrics, 'errors') >= ALERT_EVENTS_MIN,
  }
}

/**
 * Returns the label with the highest p95. Labels with enough samples take precedence, so that a few
 * very slow users in one region cannot hide another region that is slow for everyone.
 */
function slowest(metrics: Metrics, kind: 'edgeRtt' | 'linkRtt', labels: readonly string[]) {
  const all = labels.map((label) => {
    const { ms, samples } = percentileOf(metrics, kind, 0.95, label)
    return { label, ms: ms ?? 0, hasEnoughSamples: samples >= ALERT_SAMPLES_MIN }
  })

  return all.sort(
    (a, b) => Number(b.hasEnoughSamples) - Number(a.hasEnoughSamples) || b.ms - a.ms,
  )[0]
}

function edgeLatency(metrics: Metrics): Finding | undefined {
  const worst = slowest(metrics, 'edgeRtt', labelsOf(metrics, 'edgeRtt'))
  return (
    worst && {
      value: `The p95 is ${worst.ms} ms${inRegion('slowest', worst.label)}`,
      isMet: worst.ms < GOALS.edgeRttMs,
      isAlarming: worst.hasEnoughSamples && worst.ms >= THRESHOLDS.edgeRttMs,
    }
  )
}

function linkLatency(metrics: Metrics): Finding | undefined {
  const inside = labelsOf(metrics, 'linkRtt').filter((pair) => new Set(pair.split('/')).size === 1)
  const worst = slowest(metrics, 'linkRtt', inside)
  return (
    worst && {
      value: `The p95 is ${worst.ms} ms${inRegion('slowest', worst.label.split('/')[0])}`,
      isMet: worst.ms < GOALS.linkRttMs,
      isAlarming: false,
    }
  )
}

function availability(metrics: Metrics): Finding | undefined {
  const share = ratesOf(metrics).availability
  if (share === null) {
    return undefined
  }

  return {
    value: `Clients could reach an edge ${percent(share)} of the time`,
    isMet: share >= GOALS.availability,
    isAlarming: share < THRESHOLDS.availability,
  }
}

function loss(metrics: Metrics): Finding | undefined {
  const regions = regionsOf(metrics).flatMap((region) => {
    const share = ratesOf(metrics, region).loss
    const hasEnoughSamples = countOf(metrics, 'lossy', region) >= ALERT_EVENTS_MIN
    return share === null
      ? []
      : [{ region, share, isAlarming: hasEnoughSamples && share >= THRESHOLDS.loss }]
  })

  const [worst] = regions.sort(
    (a, b) => Number(b.isAlarming) - Number(a.isAlarming) || b.share - a.share,
  )
  if (worst === undefined) {
    return undefined
  }

  const failed = countOf(metrics, 'undelivered', worst.region)
  const all = failed + countOf(metrics, 'delivered', worst.region)
  const where =
    regions.length > 1 || worst.region !== 'unknown' ? inRegion('worst', worst.region) : ''

  return {
    value: `${failed} of ${all} reported messages (${percent(worst.share)}) were not acknowledged by their recipient${where}`,
    isMet: worst.share < GOALS.loss,
    isAlarming: worst.isAlarming,
  }
}

function partitions(metrics: Metrics): Finding | undefined {
  const split = countOf(metrics, 'rooms', 'split')
  const share = shareOf(split, countOf(metrics, 'rooms'))
  if (share === null) {
    return undefined
  }

  const diameter = Math.max(0, ...labelsOf(metrics, 'diameter').map(Number))
  return {
    value: `${percent(share)} of rooms were partitioned. The largest diameter is ${diameter}`,
    isMet: split === 0,
    isAlarming: share >= THRESHOLDS.split && split >= ALERT_EVENTS_MIN,
  }
}
