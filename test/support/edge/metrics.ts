// Reads the edge's metrics by name and labels.

import { exports } from 'cloudflare:workers'
import parsePrometheus from 'parse-prometheus-text-format'
import { expect } from 'vitest'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'

interface Sample {
  readonly value?: string
  readonly labels?: Readonly<Record<string, string>>
}

interface Family {
  readonly name: string
  readonly help: string
  readonly type: string
  readonly metrics: readonly Sample[]
}

export class Metrics {
  readonly families: readonly Family[]
  readonly text: string

  private constructor(text: string) {
    this.text = text
    this.families = parsePrometheus(text) as readonly Family[]
  }

  static read(query = ''): Promise<Metrics> {
    return deployedWith({ NETWORK_VIEW: 'open' }, async () => {
      const answer = await exports.default.fetch(`https://edge.example/metrics${query}`)
      expect(answer.status).toBe(200)
      return new Metrics(await answer.text())
    })
  }

  samples(name: string, labels: Readonly<Record<string, string>> = {}): readonly Sample[] {
    const family = this.families.find((each) => each.name === name)
    return (family?.metrics ?? []).filter((sample) =>
      Object.entries(labels).every(([label, value]) => sample.labels?.[label] === value),
    )
  }

  /** Returns the sum of all samples with these labels. */
  value(name: string, labels: Readonly<Record<string, string>> = {}): number {
    return this.samples(name, labels).reduce((sum, { value }) => sum + Number(value), 0)
  }

  /**
   * Returns the buckets of a histogram in order, and the number of observations. We parse these
   * ourselves, because the library drops buckets that have labels.
   */
  histogram(
    name: string,
    label: string,
  ): { readonly buckets: readonly number[]; readonly count: number } {
    const valuesOf = (suffix: string) =>
      this.text
        .split('\n')
        .filter((line) => line.startsWith(`${name}_${suffix}{`) && line.includes(label))
        .map((line) => Number(line.slice(line.lastIndexOf(' '))))

    return { buckets: valuesOf('bucket'), count: valuesOf('count')[0] ?? 0 }
  }
}
