// Measures the DHT: the cost of reading and writing values of 1 KiB, of reading one popular value, and of announcing 1,024 provided keys.
// The baseline is a bare Durable Object that stores each key in one SQLite row.

import {
  type Benchmark,
  inTurns,
  mapConcurrently,
  median,
  type Row,
  row,
  SIDES,
  type Side,
  sleep,
} from './benchmark.ts'
import { type Act, type Entry, newEntries, openTable, type Table } from './dht-load.ts'
import { cpuSeconds } from './process-cost.ts'
import { type Server, withServers } from './server.ts'

const KEYS = 100_000
const KEYS_OF_A_LOOK = 5_000
const IN_FLIGHT = 64
const FILLING = 4
const ENTRIES = 16
const PROVIDED_KEYS = 1_024
/** With these rates, the benchmark takes six minutes. A sample of half a second of CPU time is accurate to within 2%. */
const OPERATIONS_PER_SECOND_OF_ROUND = 1_000
const HOT_READS_PER_SECOND_OF_ROUND = 6_667
/** The runtime keeps working after the last response, and that work is part of the cost. */
const SETTLE_MS = 200

/** The `hot` workload reads the same key repeatedly. */
type Work = 'get' | 'put' | 'hot'

type Tables = Readonly<Record<Side, Table>>

const someOf = (entries: readonly Entry[], count: number) =>
  Array.from({ length: count }, () => entries[Math.floor(Math.random() * entries.length)] as Entry)

/** Returns the server's CPU seconds per million operations. */
async function perMillion(
  server: Server,
  operations: number,
  acts: readonly Act[],
  concurrency: number,
): Promise<number> {
  const before = cpuSeconds(server.pid)
  await mapConcurrently(acts, concurrency, (act) => act())
  await sleep(SETTLE_MS)
  return ((cpuSeconds(server.pid) - before) / operations) * 1e6
}

async function filled(servers: Readonly<Record<Side, Server>>, entries: readonly Entry[]) {
  const tables: Tables = { ours: await openTable(servers.ours), bare: await openTable(servers.bare) }
  await Promise.all(SIDES.map((side) => mapConcurrently(tables[side].fill(entries), FILLING, (act) => act())))
  return tables
}

function acts(table: Table, work: Work, entries: readonly Entry[], count: number): Act[] {
  if (work === 'put') return table.puts(newEntries(count))
  return table.gets(work === 'get' ? someOf(entries, count) : someOf(entries.slice(0, 1), count))
}

function loaded(work: Work): Benchmark {
  return {
    name: `dht/${work}`,
    run: ({ rounds, roundMs }) =>
      withServers(async (servers) => {
        const isLook = rounds === 1
        const entries = newEntries(work === 'get' ? (isLook ? KEYS_OF_A_LOOK : KEYS) : ENTRIES)
        const tables = await filled(servers, entries)
        const reached: Record<Side, number[]> = { ours: [], bare: [] }
        const measure = async (side: Side): Promise<number> => {
          const before = await tables[side].reached()
          const count = countOf(work, side, roundMs)
          const all = acts(tables[side], work, entries, count)
          const cost = await perMillion(servers[side], count, all, IN_FLIGHT)
          reached[side].push((await tables[side].reached()) - before)
          return cost
        }
        // The first run warms up the JIT compiler, and is not counted.
        for (const side of SIDES) await measure(side)
        const rows = [row(`dht/${work}`, 'CPU-s/1M', await inTurns(rounds, measure), null)]
        // The baseline performs fewer reads, so its count is scaled up.
        const [ours, bare] = SIDES.map((side) => countOf(work, side, roundMs)) as [number, number]
        const all = { ours: [sumOf(reached.ours)], bare: [(sumOf(reached.bare) * ours) / bare] }
        return work === 'hot' ? [...rows, row(`dht/${work}/reached`, 'reads at the object', all)] : rows
      }),
  }
}

/** Returns the number of operations per round. Our reads of a hot key are so cheap that more of them are needed for an accurate result. */
function countOf(work: Work, side: Side, roundMs: number): number {
  const isCheap = work === 'hot' && side === 'ours'
  const rate = isCheap ? HOT_READS_PER_SECOND_OF_ROUND : OPERATIONS_PER_SECOND_OF_ROUND
  return Math.ceil((rate * roundMs) / 1_000)
}

const sumOf = (counts: readonly number[]) => counts.reduce((sum, each) => sum + each, 0)

/** Measures provider announcements, one request at a time. The baseline writes one row per key and verifies no signature. */
const provide: Benchmark = {
  name: 'dht/provide/1024',
  run: ({ rounds, roundMs }) =>
    withServers(async (servers): Promise<Row[]> => {
      const tables = await filled(servers, newEntries(ENTRIES))
      const calls = Math.ceil(roundMs / 300)
      const wallMs: Record<Side, number[]> = { ours: [], bare: [] }
      const measure = async (side: Side): Promise<number> => {
        const acts: Act[] = []
        for (let i = 0; i < calls; i++) {
          const keys = newEntries(PROVIDED_KEYS).map(({ key }) => key)
          acts.push(await tables[side].provides(keys))
        }
        const timed = acts.map((act) => async () => {
          const startedAtMs = performance.now()
          await act()
          wallMs[side].push(performance.now() - startedAtMs)
        })
        return (await perMillion(servers[side], calls, timed, 1)) / 1_000
      }
      for (const side of SIDES) await measure(side)
      const costs = await inTurns(rounds, measure)
      const wall = { ours: [median(wallMs.ours)], bare: [median(wallMs.bare)] }
      return [row('dht/provide/1024', 'CPU ms', costs), row('dht/provide/1024/wall', 'ms', wall)]
    }),
}

export const dht: readonly Benchmark[] = [loaded('get'), loaded('put'), loaded('hot'), provide]
