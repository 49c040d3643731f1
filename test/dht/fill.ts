// Stores many values in a network's shards while the shards split, and then reads every value back.
// Reports the time taken and any missing values. Run it with
// `npm run test:long -- dht --records 1000000`.

import { join } from 'node:path'
import { ROOTS } from '../../protocol/dht/key-space.ts'
import { ShardTree } from '../../protocol/dht/shard-tree.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'
import { keyOf } from './records/sample-records.ts'
import type { Order, Outcome } from './shard-edge/commands.ts'

export interface FillTerms {
  readonly records: number
  readonly print?: (line: string) => void
}

const TOGETHER = 256
const CALLS_AT_ONCE = 4
const CHUNK = 32_768
/** With this split threshold, a million values produce about a hundred shards. */
const SPLIT_RECORDS = 20_000
const TURNS_MAX = 50

class Filling {
  readonly leaves = new ShardTree()
  readonly faults: string[] = []
  calls = 0
  moved = 0
  readonly #url: string

  constructor(url: string) {
    this.#url = url
  }

  /** Retries the request for each value until its outcome is `wanted`. */
  async all(what: Order['do'], wanted: Outcome['kind'], from: number, to: number): Promise<void> {
    let left = Array.from({ length: to - from }, (_, at) => String(from + at))
    for (let turn = 0; left.length > 0; turn++) {
      if (turn > TURNS_MAX) {
        throw new Error(
          `${left.length} values did not get the expected outcome within the retry limit`,
        )
      }

      const calls: { readonly leaf: string; readonly seeds: string[] }[] = []
      for (const [leaf, seeds] of Map.groupBy(left, (seed) => this.leaves.findLeaf(keyOf(seed)))) {
        for (let at = 0; at < seeds.length; at += TOGETHER) {
          calls.push({ leaf, seeds: seeds.slice(at, at + TOGETHER) })
        }
      }

      left = []
      const work = async () => {
        for (let call = calls.pop(); call !== undefined; call = calls.pop()) {
          left.push(...(await this.#call(call.leaf, call.seeds, what, wanted)))
        }
      }

      await Promise.all(Array.from({ length: CALLS_AT_ONCE }, work))
    }
  }

  async #call(
    leaf: string,
    seeds: string[],
    what: Order['do'],
    wanted: Outcome['kind'],
  ): Promise<string[]> {
    const orders = seeds.map((seed) => ({ do: what, seed, prefix: '' }))
    const body = JSON.stringify({ network: 'filled', leaf, orders })
    this.calls++

    const response = await fetch(this.#url, { method: 'POST', body })
    const outcomes = (await response.json()) as Outcome[]
    return seeds.filter((seed, at) => {
      const outcome = outcomes[at]
      if (outcome?.kind === wanted) {
        return false
      }

      if (outcome?.kind === 'moved') {
        if (this.leaves.applyRedirect(outcome)) {
          this.moved++
        }
      } else if (outcome?.kind !== 'refused' || outcome.reason !== 'busy') {
        this.faults.push(`${seed}: ${JSON.stringify(outcome)}`)
        return false
      }

      return true
    })
  }
}

export async function keepMany({ records, print }: FillTerms) {
  const settings = {
    TEST_DHT_SPLIT_RECORDS: String(SPLIT_RECORDS),
    TEST_DHT_SPLIT_PER_SECOND: '1000000',
    TEST_DHT_REQUESTS_PER_SECOND: '1000000',
  }

  const edge = await LocalEdge.start({
    vars: settings,
    entry: join('test', 'dht', 'shard-edge', 'worker.ts'),
  })

  try {
    const filling = new Filling(edge.url)
    const pass = async (what: Order['do'], wanted: Outcome['kind']) => {
      const beganMs = performance.now()
      for (let from = 0; from < records; from += CHUNK) {
        await filling.all(what, wanted, from, Math.min(from + CHUNK, records))
        const perSecond = (Math.min(from + CHUNK, records) / (performance.now() - beganMs)) * 1_000
        print?.(
          `${what} ${from + CHUNK}: ${Math.round(perSecond)} a second, ${filling.faults.length} faults`,
        )
      }

      return Math.round(performance.now() - beganMs)
    }

    const keepMs = await pass('keep', 'stored')
    const fetchMs = await pass('fetch', 'record')
    const leaves = ROOTS.flatMap((prefix) => filling.leaves.below(prefix))
    const { faults, calls, moved } = filling

    return { faults, counts: { records, keepMs, fetchMs, leaves: leaves.length, calls, moved } }
  } finally {
    await edge.stop()
  }
}
