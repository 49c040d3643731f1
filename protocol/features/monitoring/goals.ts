// The goals of a deployment. Each has a check that measures it, and advice for the operator. Most
// also have a threshold beyond which missing the goal raises an alert. The dashboard and the alerts
// show these texts.

import { type Metrics, sumMetrics } from '../../core/edge/metrics.ts'
import {
  computeRates,
  fractionOrNull,
  listLabels,
  listLargestFirst,
  listRegions,
  readMetric,
  readPercentile,
} from './metrics.ts'

/** Values whose names do not end in `Ms` are fractions, here and in the thresholds. */
const GOALS = { edgeRttMs: 50, errors: 0.001, availability: 0.9999, linkRttMs: 100, loss: 0.001 }
const ALERT_THRESHOLDS = {
  edgeRttMs: 150,
  errors: 0.01,
  availability: 0.999,
  loss: 0.01,
  partitionedRooms: 0.1,
}
/**
 * Minimum number of events needed to raise an alert. Depending on the alert, the events are failed
 * requests, reports of lost messages, partitioned rooms, or clients interrupted within one minute.
 */
const ALERT_EVENTS_MIN = 10
/** Minimum number of samples from a region before a latency alert is raised. */
const ALERT_SAMPLES_MIN = 100

/** The metrics that count errors by region, by route, and by the Durable Object that failed. */
const ERRORS_BY = { region: 'errors', route: 'failedRoute', objectClass: 'failedClass' }

/** The result of comparing the metrics with one goal. */
interface Finding {
  /** The measurement as a sentence for the operator. */
  readonly value: string
  readonly isMet: boolean
  readonly isAlarming: boolean
}

export interface Check {
  readonly goal: string
  readonly advice: string
  /** Returns undefined if there are no samples. */
  evaluate(metrics: Metrics): Finding | undefined
}

const percent = (share: number) => `${Number((100 * share).toFixed(3))} %`

const CHECKS: Readonly<Record<string, Check>> = {
  errors: {
    goal: `below ${percent(GOALS.errors)} of requests`,
    advice:
      "Check /health and the Worker's logs. If this began with a deploy that changed no stored format, undo it (on Cloudflare: `npx wrangler rollback`).",
    evaluate: checkErrors,
  },
  'edge latency': {
    goal: `p95 below ${GOALS.edgeRttMs} ms in each region`,
    advice:
      'This is the latency between users and Cloudflare. If it has increased, check cloudflarestatus.com for that region.',
    evaluate: checkEdgeLatency,
  },
  availability: {
    goal: `at least ${percent(GOALS.availability)}`,
    advice:
      'To stay online during an outage, give `createClient()` a second edge that runs on another account or server.',
    evaluate: checkAvailability,
  },
  'link latency': {
    goal: `p95 below ${GOALS.linkRttMs} ms inside each region`,
    advice:
      'Relayed links take a detour through their room. Set up TURN, and check that REGION is near your users.',
    evaluate: checkLinkLatency,
  },
  loss: {
    goal: `below ${percent(GOALS.loss)} of messages`,
    advice:
      'These messages timed out, were rejected, or were on their way when the recipient disappeared. Some may still have arrived. Check the refusals and client errors.',
    evaluate: checkLoss,
  },
  partitions: {
    goal: 'no partitioned rooms',
    advice:
      'Some members of a room have no links to the others. Check the topology on the Network page.',
    evaluate: checkPartitions,
  },
}

function checkErrors(metrics: Metrics): Finding | undefined {
  const share = computeRates(metrics).errors
  if (share === null) {
    return undefined
  }

  const region = mostFrequentLabel(metrics, ERRORS_BY.region)
  const route = mostFrequentLabel(metrics, ERRORS_BY.route)
  const objectClass = mostFrequentLabel(metrics, ERRORS_BY.objectClass)

  let value = `An estimated ${percent(share)} of requests failed`
  if (route) {
    value += `, mostly at ${route}`
  }

  if (region !== undefined && region !== 'unknown') {
    value += `, mostly in ${region}`
  }

  if (share > 0 && objectClass) {
    value += `. Calls to ${objectClass} are failing`
  }

  return {
    value,
    isMet: share < GOALS.errors,
    isAlarming:
      share >= ALERT_THRESHOLDS.errors && readMetric(metrics, 'errors') >= ALERT_EVENTS_MIN,
  }
}

function mostFrequentLabel(metrics: Metrics, kind: string): string | undefined {
  const [label] = listLargestFirst(metrics, kind)[0] ?? []
  return label
}

/**
 * Returns the label with the highest p95. Labels with enough samples take precedence, so that a few
 * very slow users in one region cannot hide another region that is slow for everyone.
 */
function findSlowest(metrics: Metrics, kind: 'edgeRtt' | 'linkRtt', labels: readonly string[]) {
  const all = labels.map((label) => {
    const { ms, samples } = readPercentile(metrics, kind, 0.95, label)
    return { label, ms: ms ?? 0, hasEnoughSamples: samples >= ALERT_SAMPLES_MIN }
  })

  all.sort((a, b) => trueFirst(a.hasEnoughSamples, b.hasEnoughSamples) || b.ms - a.ms)
  return all[0]
}

function checkEdgeLatency(metrics: Metrics): Finding | undefined {
  const worst = findSlowest(metrics, 'edgeRtt', listLabels(metrics, 'edgeRtt'))
  if (worst === undefined) {
    return undefined
  }

  return {
    value: `The p95 is ${worst.ms} ms${describeRegion('slowest', worst.label)}`,
    isMet: worst.ms < GOALS.edgeRttMs,
    isAlarming: worst.hasEnoughSamples && worst.ms >= ALERT_THRESHOLDS.edgeRttMs,
  }
}

/** This goal has no threshold. The dashboard shows whether it is met, but it raises no alert. */
function checkLinkLatency(metrics: Metrics): Finding | undefined {
  // A link's label names the regions of its two ends.
  const isWithinOneRegion = (label: string) => new Set(label.split('/')).size === 1
  const worst = findSlowest(
    metrics,
    'linkRtt',
    listLabels(metrics, 'linkRtt').filter(isWithinOneRegion),
  )
  if (worst === undefined) {
    return undefined
  }

  const [region] = worst.label.split('/')
  return {
    value: `The p95 is ${worst.ms} ms${describeRegion('slowest', region)}`,
    isMet: worst.ms < GOALS.linkRttMs,
    isAlarming: false,
  }
}

function checkAvailability(metrics: Metrics): Finding | undefined {
  const share = computeRates(metrics).availability
  if (share === null) {
    return undefined
  }

  return {
    value: `Clients could reach an edge ${percent(share)} of the time`,
    isMet: share >= GOALS.availability,
    isAlarming: share < ALERT_THRESHOLDS.availability,
  }
}

/** Judges by the worst region. A region that would raise an alert comes before any other. */
function checkLoss(metrics: Metrics): Finding | undefined {
  const regions = listRegions(metrics).flatMap((region) => {
    const share = computeRates(metrics, region).loss
    if (share === null) {
      return []
    }

    const reportsWithLoss = readMetric(metrics, 'lossy', region)
    const isAlarming = reportsWithLoss >= ALERT_EVENTS_MIN && share >= ALERT_THRESHOLDS.loss
    return [{ region, share, isAlarming }]
  })

  const [worst] = regions.sort((a, b) => trueFirst(a.isAlarming, b.isAlarming) || b.share - a.share)
  if (worst === undefined) {
    return undefined
  }

  const lostMessages = readMetric(metrics, 'undelivered', worst.region)
  const total = lostMessages + readMetric(metrics, 'delivered', worst.region)

  // If no client's region is known, there is no point in naming the worst one.
  const isAnyRegionKnown = regions.some(({ region }) => region !== 'unknown')
  const where = isAnyRegionKnown ? describeRegion('worst', worst.region) : ''

  return {
    value: `${lostMessages} of ${total} reported messages (${percent(worst.share)}) were not acknowledged by their recipient${where}`,
    isMet: worst.share < GOALS.loss,
    isAlarming: worst.isAlarming,
  }
}

/** The goal is that every room's links connect all of its members. */
function checkPartitions(metrics: Metrics): Finding | undefined {
  const partitionedRooms = readMetric(metrics, 'rooms', 'split')
  const share = fractionOrNull(partitionedRooms, readMetric(metrics, 'rooms'))
  if (share === null) {
    return undefined
  }

  // A room's diameter is the number of hops between its two most distant members.
  const diameter = Math.max(0, ...listLabels(metrics, 'diameter').map(Number))
  return {
    value: `${percent(share)} of rooms were partitioned. The largest diameter is ${diameter}`,
    isMet: partitionedRooms === 0,
    isAlarming: share >= ALERT_THRESHOLDS.partitionedRooms && partitionedRooms >= ALERT_EVENTS_MIN,
  }
}

function describeRegion(rank: 'slowest' | 'worst', region = 'unknown'): string {
  if (region === 'unknown') {
    return ' among clients whose region is unknown'
  }

  return ` in the ${rank} region, ${region}`
}

/** Sorts the items for which a flag is true before those for which it is false. */
function trueFirst(a: boolean, b: boolean): number {
  if (a === b) {
    return 0
  }

  return a ? -1 : 1
}

// ---- evaluating all goals -----------------------------------------------------------------------

export const GOAL_STATES = ['met', 'missed', 'unknown'] as const

export interface Goal {
  readonly name: string
  /** The target, as text for the operator. */
  readonly goal: string
  /** The measured value, as text. Empty if there were no samples. */
  readonly value: string
  readonly state: (typeof GOAL_STATES)[number]
  readonly advice: string
  /** True if the value has crossed its alert threshold and is based on enough samples. */
  readonly isAlarming: boolean
}

/** Compares the metrics with every goal. */
export function evaluateGoals(metrics: Metrics): Goal[] {
  return Object.entries(CHECKS).map(([name, check]) => {
    const finding = check.evaluate(metrics)

    return {
      name,
      goal: check.goal,
      value: finding?.value ?? '',
      state: goalState(finding),
      advice: check.advice,
      isAlarming: finding?.isAlarming ?? false,
    }
  })
}

/** A check has no finding if there were no samples. */
function goalState(finding: Finding | undefined): Goal['state'] {
  if (finding === undefined) {
    return 'unknown'
  }

  return finding.isMet ? 'met' : 'missed'
}

/**
 * A minute counts as an outage only if many clients lost their connection during it, because
 * individual clients lose their network all the time.
 */
export const isOutage = (minute: Metrics) => readMetric(minute, 'interrupted') >= ALERT_EVENTS_MIN

/**
 * Returns the alerts to raise. Most goals are judged by `recent`, the total of the last few
 * minutes. Availability is judged over the last hour, and only if that hour had an outage.
 */
export function thresholdAlerts(recent: Metrics, lastHourByMinute: readonly Metrics[]) {
  const hadOutage = lastHourByMinute.some(isOutage)
  const alerts: { name: string; text: string }[] = []

  for (const [name, { goal, advice, evaluate }] of Object.entries(CHECKS)) {
    const isAvailability = name === 'availability'
    if (isAvailability && !hadOutage) {
      continue
    }

    const finding = evaluate(isAvailability ? sumMetrics(lastHourByMinute) : recent)
    if (finding?.isAlarming) {
      alerts.push({ name, text: `${finding.value}. The goal is ${goal}. ${advice}` })
    }
  }

  return alerts
}
