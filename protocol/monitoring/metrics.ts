// Reads sums and percentiles from metrics (protocol/core/edge/metrics.ts). A metric's name is its
// *kind*, optionally followed by a space and a *label*, as in `requests weur`.
//
// Round-trip times are stored as a histogram, because histograms can be summed and percentiles
// cannot. Each bucket is 25% wider than the previous one, so a percentile is within 12.5% of its
// real value. The bucket's number is the last word of the metric's name.

import { addMetric, type Metrics } from '../core/edge/metrics.ts'

type Histogram = 'edgeRtt' | 'linkRtt'

const FIRST_BUCKET_MS = 2
const BUCKET_GROWTH = 1.25
/** The index of the last bucket, which holds all round-trip times of 3.9 s or more. */
const LAST_BUCKET = 35

export function addRoundTrip(metrics: Metrics, kind: Histogram, label: string, ms: number): void {
  const bucket = 1 + Math.floor(Math.log(ms / FIRST_BUCKET_MS) / Math.log(BUCKET_GROWTH))
  addMetric(metrics, `${kind} ${label} ${Math.max(0, Math.min(LAST_BUCKET, bucket))}`)
}

/**
 * Returns a percentile for one label or for all labels. A `share` of 0.95 gives the p95. `ms` is
 * null if there are no samples.
 */
export function readPercentile(metrics: Metrics, kind: Histogram, share: number, label?: string) {
  const buckets = listCounts(metrics, label === undefined ? kind : `${kind} ${label}`)
    .map(([name, count]) => ({ bucket: Number(name.split(' ').at(-1)), count }))
    .sort((a, b) => a.bucket - b.bucket)
  const samples = buckets.reduce((sum, { count }) => sum + count, 0)
  let samplesSoFar = 0

  for (const { bucket, count } of buckets) {
    samplesSoFar += count
    if (samplesSoFar >= samples * share) {
      const middleMs = bucket === 0 ? 1 : FIRST_BUCKET_MS * BUCKET_GROWTH ** (bucket - 0.5)
      return { ms: Math.round(middleMs), samples }
    }
  }

  return { ms: null, samples }
}

/** Returns the labels and values of one kind of metric, largest value first. */
export function listCounts(metrics: Metrics, kind: string): [label: string, count: number][] {
  return Object.entries(metrics)
    .filter(([name]) => name.startsWith(`${kind} `))
    .map(([name, count]): [string, number] => [name.slice(kind.length + 1), count])
    .sort(([, a], [, b]) => b - a)
}

/** Returns the value for one label, or the sum over all labels of that kind. */
export function readCount(metrics: Metrics, kind: string, label?: string): number {
  if (label !== undefined) {
    return metrics[`${kind} ${label}`] ?? 0
  }

  return listCounts(metrics, kind).reduce((sum, [, count]) => sum + count, metrics[kind] ?? 0)
}

/** Returns the first word of each label of these kinds, sorted and without duplicates. */
export function listLabels(metrics: Metrics, ...kinds: readonly string[]): string[] {
  const labels = kinds.flatMap((kind) =>
    listCounts(metrics, kind).map(([label]) => label.split(' ')[0] ?? ''),
  )
  return [...new Set(labels)].sort()
}

/** A rate is null if it has no samples. */
export interface Rates {
  readonly requests: number
  readonly errors: number | null
  readonly edgeRttMs: number | null
  readonly availability: number | null
  readonly loss: number | null
}

/** Returns a fraction from 0 to 1, or null if the whole is zero. */
export const fractionOrNull = (part: number, whole: number) =>
  whole === 0 ? null : Math.min(1, part / whole)

/** Returns the rates for one region, or for all regions together. */
export function computeRates(metrics: Metrics, region?: string): Rates {
  const count = (kind: string) => readCount(metrics, kind, region)
  // `watchedMs` is the total time that the clients' reports cover.
  const offline = fractionOrNull(count('offlineMs'), count('watchedMs'))
  return {
    requests: count('requests'),
    errors: fractionOrNull(count('errors'), count('requests')),
    edgeRttMs: readPercentile(metrics, 'edgeRtt', 0.95, region).ms,
    availability: offline === null ? null : 1 - offline,
    loss: fractionOrNull(count('undelivered'), count('delivered') + count('undelivered')),
  }
}

export const listRegions = (metrics: Metrics) =>
  listLabels(metrics, 'requests', 'watchedMs', 'delivered', 'undelivered')
