// Reads sums and percentiles from metrics (protocol/core/edge/metrics.ts). A metric's name is its
// kind, optionally followed by a label such as a region, as in `requests weur`.
//
// Round-trip times are stored as a histogram, because histograms can be summed and percentiles
// cannot. Each bucket is 25% wider than the previous one, so a percentile is within 12.5% of its
// real value. The bucket's number follows the label, as in `edgeRtt weur 12`.

import { addMetric, type Metrics } from '../../core/edge/metrics.ts'

type Histogram = 'edgeRtt' | 'linkRtt'

/** Bucket 0 holds the times below this one. */
const FIRST_BUCKET_MS = 2
const BUCKET_GROWTH = 1.25
/** The index of the last bucket, which holds all round-trip times of 3.9 s or more. */
const LAST_BUCKET = 35

function findBucket(ms: number): number {
  const bucket = 1 + Math.floor(Math.log(ms / FIRST_BUCKET_MS) / Math.log(BUCKET_GROWTH))
  return Math.max(0, Math.min(LAST_BUCKET, bucket))
}

/** Returns the time in the middle of a bucket. */
function bucketMiddleMs(bucket: number): number {
  if (bucket === 0) {
    return FIRST_BUCKET_MS / 2
  }

  return FIRST_BUCKET_MS * BUCKET_GROWTH ** (bucket - 0.5)
}

export function addRoundTrip(metrics: Metrics, kind: Histogram, label: string, ms: number): void {
  addMetric(metrics, `${kind} ${label} ${findBucket(ms)}`)
}

/**
 * Returns a percentile for one label or for all labels. A `share` of 0.95 gives the p95. `ms` is
 * null if there are no samples.
 */
export function readPercentile(metrics: Metrics, kind: Histogram, share: number, label?: string) {
  const prefix = label === undefined ? kind : `${kind} ${label}`
  const buckets = listLargestFirst(metrics, prefix)
    .map(([name, count]) => ({ bucket: Number(name.split(' ').at(-1)), count }))
    .sort((a, b) => a.bucket - b.bucket)
  const samples = buckets.reduce((sum, { count }) => sum + count, 0)
  let samplesSoFar = 0

  for (const { bucket, count } of buckets) {
    samplesSoFar += count
    if (samplesSoFar >= samples * share) {
      return { ms: Math.round(bucketMiddleMs(bucket)), samples }
    }
  }

  return { ms: null, samples }
}

/** Returns the metrics whose names begin with these words, each with the rest of its name. */
export function listLargestFirst(
  metrics: Metrics,
  prefix: string,
): [rest: string, count: number][] {
  return Object.entries(metrics)
    .filter(([name]) => name.startsWith(`${prefix} `))
    .map(([name, count]): [string, number] => [name.slice(prefix.length + 1), count])
    .sort(([, a], [, b]) => b - a)
}

/** Returns the value for one label, or the sum over all labels of that kind. */
export function readMetric(metrics: Metrics, kind: string, label?: string): number {
  if (label !== undefined) {
    return metrics[`${kind} ${label}`] ?? 0
  }

  return listLargestFirst(metrics, kind).reduce((sum, [, count]) => sum + count, metrics[kind] ?? 0)
}

/** Returns the number of rooms, mailboxes or shards whose metrics were added up. */
export const countSources = (sum: Metrics) => sum.sources ?? 0

/** Returns the number of members in a sum of rooms' metrics. */
export const countMembers = (roomSum: Metrics) => roomSum.size ?? 0

/** Returns the one-word labels that occur with these kinds, sorted and without duplicates. */
export function listLabels(metrics: Metrics, ...kinds: readonly string[]): string[] {
  const withoutBucket = (rest: string) => rest.split(' ')[0] ?? ''
  const labels = kinds.flatMap((kind) =>
    listLargestFirst(metrics, kind).map(([rest]) => withoutBucket(rest)),
  )

  return [...new Set(labels)].sort()
}

/** Part of the response of /network/metrics. A value is null if it has no samples. */
export interface Rates {
  /** The number of requests. */
  readonly requests: number
  /** The fraction of them that failed. */
  readonly errors: number | null
  /** The p95 of the round trip between clients and the edge. */
  readonly edgeRttMs: number | null
  /** The fraction of the time during which clients could reach an edge. */
  readonly availability: number | null
  /** The fraction of messages between peers that were not acknowledged. */
  readonly loss: number | null
}

/** Returns a fraction from 0 to 1, or null if the whole is zero. */
export const fractionOrNull = (part: number, whole: number) =>
  whole === 0 ? null : Math.min(1, part / whole)

/** Returns the rates for one region, or for all regions together. */
export function computeRates(metrics: Metrics, region?: string): Rates {
  const count = (kind: string) => readMetric(metrics, kind, region)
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
