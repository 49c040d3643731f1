// Counters and histograms in the text format of Prometheus, version 0.0.4. Prometheus's usual
// JavaScript client needs Node's process and event loop, which an isolate does not have.

import { LATENCY_BUCKETS } from '../../../protocol/core/edge/trace.ts'

/**
 * Labels in Prometheus syntax, such as `method="GET",route="/health"`. The string also serves as
 * the key of the series.
 */
export type Labels = string
export const NO_LABELS: Labels = ''

type MetricType = 'counter' | 'gauge' | 'histogram'

/** Escapes the values, because the name of a network may contain anything. */
export function labels(values: Readonly<Record<string, string | number>>): Labels {
  return Object.entries(values)
    .map(([name, value]) => `${name}="${escapeLabelValue(`${value}`)}"`)
    .join(',')
}

function joinLabels(...parts: Labels[]): Labels {
  return parts.filter((part) => part !== NO_LABELS).join(',')
}

function escapeLabelValue(text: string): string {
  return text.replace(/[\\"\n]/g, (character) => (character === '\n' ? '\\n' : `\\${character}`))
}

export class Counter {
  readonly #values = new Map<Labels, number>()

  /**
   * Series with known labels start at 0, because alert rules need a series to exist before its
   * first event.
   */
  constructor(known: readonly Labels[] = []) {
    for (const labels of known) {
      this.#values.set(labels, 0)
    }
  }

  add(labels: Labels, by = 1): void {
    this.#values.set(labels, (this.#values.get(labels) ?? 0) + by)
  }

  get values(): ReadonlyMap<Labels, number> {
    return this.#values
  }
}

interface Observations {
  /** One count per bucket, plus a last one for values above the highest bound. */
  readonly counts: number[]
  sum: number
}

export class Histogram {
  readonly #values = new Map<Labels, Observations>()

  observe(labels: Labels, ms: number): void {
    let observations = this.#values.get(labels)
    if (observations === undefined) {
      observations = { counts: new Array<number>(LATENCY_BUCKETS.length + 1).fill(0), sum: 0 }
      this.#values.set(labels, observations)
    }

    const seconds = ms / 1_000
    let bucket = 0
    while (bucket < LATENCY_BUCKETS.length && seconds > (LATENCY_BUCKETS[bucket] as number)) {
      bucket++
    }

    observations.counts[bucket] = (observations.counts[bucket] as number) + 1
    observations.sum += seconds
  }

  get values(): ReadonlyMap<Labels, Readonly<Observations>> {
    return this.#values
  }
}

export class MetricsPage {
  #text = ''
  readonly #commonLabels: Labels

  /** `commonLabels` is added to every series except those written with `sharedGauge`. */
  constructor(commonLabels: Labels) {
    this.#commonLabels = commonLabels
  }

  get text(): string {
    return this.#text
  }

  counter(name: string, help: string, counter: Counter): void {
    this.#writeHeader(name, help, 'counter')
    for (const [labels, value] of counter.values) {
      this.#writeSample(name, labels, value)
    }
  }

  gauge(name: string, help: string, values: Iterable<readonly [Labels, number]>): void {
    this.#writeHeader(name, help, 'gauge')
    for (const [labels, value] of values) {
      this.#writeSample(name, labels, value)
    }
  }

  /**
   * Adds a network-wide gauge. It has no isolate label, because every isolate reports the same
   * value.
   */
  sharedGauge(name: string, help: string, values: Iterable<readonly [Labels, number]>): void {
    this.#writeHeader(name, help, 'gauge')
    for (const [labels, value] of values) {
      this.#text += `${name}{${labels}} ${value}\n`
    }
  }

  histogram(name: string, help: string, histogram: Histogram): void {
    this.#writeHeader(name, help, 'histogram')
    for (const [labels, { counts, sum }] of histogram.values) {
      // Each bucket of Prometheus also counts the observations of all lower ones.
      let total = 0
      for (const [index, count] of counts.entries()) {
        const upperBound = LATENCY_BUCKETS[index] ?? '+Inf'
        total += count
        this.#writeSample(`${name}_bucket`, joinLabels(labels, `le="${upperBound}"`), total)
      }

      this.#writeSample(`${name}_sum`, labels, sum)
      this.#writeSample(`${name}_count`, labels, total)
    }
  }

  #writeHeader(name: string, help: string, type: MetricType): void {
    this.#text += `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n`
  }

  #writeSample(name: string, labels: Labels, value: number): void {
    this.#text += `${name}{${joinLabels(this.#commonLabels, labels)}} ${value}\n`
  }
}
