// Measures the cost of choosing a server by rendezvous hashing, compared with a random choice. It also uses load-balancing/clients.ts to
// simulate how evenly 30,000 clients are distributed when they choose relays by score.

import { rendezvousOrder } from '../protocol/core/base/rendezvous-hash.ts'
import { type Benchmark, type Effort, inTurns, QUICK, type Row, row } from './benchmark.ts'
import { Crowd } from './load-balancing/clients.ts'

const SIZES = [3, 30, 300] as const
/** Number of choices made between clock reads, so that reading the clock adds negligible overhead. */
const CHOICES = 500
const RELAYS = 24

/** Returns the CPU time per choice, in nanoseconds. */
function costOf(choose: (key: string) => string | undefined, withinMs: number): number {
  const before = process.cpuUsage()
  const untilMs = performance.now() + withinMs
  let choices = 0
  while (performance.now() < untilMs)
    for (let i = 0; i < CHOICES; i++, choices++)
      if (choose(`network ${i}`) === undefined) throw new Error('nothing was chosen')
  const { user, system } = process.cpuUsage(before)
  return ((user + system) * 1_000) / choices
}

async function costs({ rounds, roundMs }: Effort): Promise<Row[]> {
  const rows: Row[] = []
  for (const size of SIZES) {
    const ids = Array.from({ length: size }, (_, i) => `https://edge-${i}.example/`)
    const sides = {
      ours: (key: string) => rendezvousOrder(ids, key)[0],
      bare: () => ids[Math.floor(Math.random() * size)],
    }
    const withinMs = roundMs / (SIZES.length * 2)
    const samples = await inTurns(rounds, async (side) => costOf(sides[side], withinMs))
    rows.push(row(`balance/choice/${size}`, 'ns', samples))
  }
  return rows
}

/** The clients are the same on every run, so the results do not depend on the machine. */
function spread(effort: Effort): Row[] {
  const clients = effort === QUICK ? 3_000 : 30_000
  const crowd = new Crowd({ clients, relays: RELAYS, seed: 1, stale: Math.floor(clients / 600) })
  const [ours, bare] = [crowd.play('nearest-of-six'), crowd.play('random')]
  return [
    row('balance/spread', 'max/mean', { ours: [ours.maxOverMean], bare: [bare.maxOverMean] }),
    row('balance/p90', 'ms', { ours: [ours.p90Ms], bare: [bare.p90Ms] }),
  ]
}

export const balance: Benchmark = {
  name: 'balance',
  run: async (effort) => [...(await costs(effort)), ...spread(effort)],
}
