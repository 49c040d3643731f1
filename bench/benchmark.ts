// Shared types and helpers for the benchmarks, which compare our server with a minimal ("bare") baseline. Under full load, the two are
// measured alternately (ours, bare, bare, ours, …). At low load, they are measured simultaneously, so that other programs on the machine
// affect both equally. Each result is the median of its rounds.

/** One row of the results. `ratio` is ours divided by bare, and `goal` is the highest acceptable ratio, or null if there is no goal. */
export interface Row {
  readonly name: string
  readonly unit: string
  readonly ours: number
  readonly bare: number
  readonly ratio: number
  readonly goal: number | null
  readonly met: boolean | null
}

export interface Effort {
  readonly rounds: number
  readonly roundMs: number
}

/** `FULL` produces results for publication. `QUICK` only checks that a benchmark runs. */
export const FULL: Effort = { rounds: 5, roundMs: 3_000 }
export const QUICK: Effort = { rounds: 1, roundMs: 1_000 }

export interface Benchmark {
  readonly name: string
  run(effort: Effort): Promise<Row[]>
}

export type Side = 'ours' | 'bare'
export const SIDES = ['ours', 'bare'] as const

/** Measures our server and the baseline alternately. The order changes with each round, so that neither side always goes first. */
export async function inTurns<Result>(
  rounds: number,
  round: (side: Side, index: number) => Promise<Result>,
): Promise<Record<Side, Result[]>> {
  const results: Record<Side, Result[]> = { ours: [], bare: [] }
  for (let index = 0; index < rounds; index++) {
    const order = index % 2 === 0 ? SIDES : SIDES.toReversed()
    for (const side of order) results[side].push(await round(side, index))
  }
  return results
}

/** Measures both sides at the same time. Use it only for loads that leave most of the machine idle. Otherwise each side slows the other. */
export async function together<Result>(
  rounds: number,
  round: (side: Side, index: number) => Promise<Result>,
): Promise<Record<Side, Result[]>> {
  const results: Record<Side, Result[]> = { ours: [], bare: [] }
  for (let index = 0; index < rounds; index++) {
    const [ours, bare] = await Promise.all([round('ours', index), round('bare', index)])
    results.ours.push(ours)
    results.bare.push(bare)
  }
  return results
}

export function row(
  name: string,
  unit: string,
  samples: Readonly<Record<Side, readonly number[]>>,
  goal: number | null = null,
): Row {
  const ours = median(samples.ours)
  const bare = median(samples.bare)
  const ratio = ours / bare
  return { name, unit, ours, bare, ratio, goal, met: goal === null ? null : ratio <= goal }
}

export function median(values: readonly number[]): number {
  return quantile(values, 0.5)
}

/** Returns a quantile, interpolating between neighbouring values. */
export function quantile(values: readonly number[], share: number): number {
  if (values.length === 0) return Number.NaN
  const sorted = values.toSorted((a, b) => a - b)
  const at = share * (sorted.length - 1)
  const low = sorted[Math.floor(at)] as number
  const high = sorted[Math.ceil(at)] as number
  return low + (high - low) * (at - Math.floor(at))
}

export const sleep = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms))

/** Calls `work` for each item, with at most `concurrency` calls at a time. The results are in no particular order. */
export async function mapConcurrently<Item, Result>(
  items: readonly Item[],
  concurrency: number,
  work: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const waiting = items.values()
  const results: Result[] = []
  const next = async () => {
    for (const item of waiting) results.push(await work(item))
  }
  await Promise.all(Array.from({ length: concurrency }, next))
  return results
}
