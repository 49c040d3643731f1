// The types and helpers that all benchmarks share. A benchmark measures Waypost and its competitors
// in several runs, and returns rows of samples. Samples with the same index come from the same run,
// so report.ts can compare them in pairs.

export const WAYPOST = 'Waypost'
/**
 * The baseline of the edge: a Worker and Durable Object that do the same job with as little code as
 * possible.
 */
export const BARE = 'bare platform'

/**
 * An upper limit for Waypost's median. With `relativeTo`, it limits the ratio to that competitor
 * instead.
 */
export interface Goal {
  readonly max: number
  readonly relativeTo?: string
}

/** One measured quantity. Lower is better, unless its title says otherwise. */
export interface Row {
  readonly name: string
  readonly title: string
  readonly unit: string
  /** One value for each run, by contestant. */
  readonly samples: Readonly<Record<string, readonly number[]>>
  /** Competitors that were tried, but cannot do the job at all. */
  readonly unable?: readonly string[]
  readonly goals: readonly Goal[]
  /** How the machine fell short of the scenario. Each entry continues the word "Measured". */
  readonly caveats?: readonly string[]
}

export function caveatsOf(...caveats: (string | undefined)[]): string[] {
  return caveats.filter((caveat) => caveat !== undefined)
}

export interface Effort {
  readonly rounds: number
  readonly roundMs: number
}

/** `FULL` produces results for publication. `QUICK` only checks that a benchmark works. */
export const FULL: Effort = { rounds: 5, roundMs: 3_000 }
export const QUICK: Effort = { rounds: 1, roundMs: 1_000 }

export interface Benchmark {
  readonly name: string
  run(effort: Effort): Promise<Row[]>
}

/** Benchmarks report their current step here, and run.ts displays it. */
export const progress = { show(_step: string): void {} }

/**
 * Measures the contestants one after another in each round. The order rotates, so that none of them
 * always goes first.
 */
export async function inTurns<Name extends string, Result>(
  names: readonly Name[],
  rounds: number,
  measure: (name: Name) => Promise<Result>,
): Promise<Record<Name, Result[]>> {
  const results = await byName(names, async (): Promise<Result[]> => [])
  for (let round = 0; round < rounds; round++) {
    for (let turn = 0; turn < names.length; turn++) {
      const name = names[(round + turn) % names.length]!
      progress.show(`run ${round + 1} of ${rounds}, ${name}`)
      results[name].push(await measure(name))
    }
  }

  return results
}

/**
 * Measures the contestants at the same time. Use it only for loads that leave the machine mostly
 * idle, or they slow each other down.
 */
export async function together<Name extends string, Result>(
  names: readonly Name[],
  rounds: number,
  measure: (name: Name) => Promise<Result>,
): Promise<Record<Name, Result[]>> {
  const results = await byName(names, async (): Promise<Result[]> => [])
  for (let round = 0; round < rounds; round++) {
    progress.show(`run ${round + 1} of ${rounds}`)
    await Promise.all(names.map(async (name) => results[name].push(await measure(name))))
  }

  return results
}

/** Does the work for all names concurrently, and returns the results by name. */
export async function byName<Name extends string, Result>(
  names: readonly Name[],
  work: (name: Name) => Promise<Result>,
): Promise<Record<Name, Result>> {
  return Object.fromEntries(await Promise.all(names.map(async (name) => [name, await work(name)])))
}

/**
 * Picks one number from each result. A contestant for which `pick` returns undefined is left out.
 */
export function samplesOf<Result>(
  results: Readonly<Record<string, readonly Result[]>>,
  pick: (result: Result) => number | undefined,
): Row['samples'] {
  const picked = Object.entries(results).map(
    ([name, all]) => [name, all.flatMap((each) => pick(each) ?? [])] as const,
  )
  return Object.fromEntries(picked.filter(([, values]) => values.length > 0))
}

export type Side = 'ours' | 'bare'
export const SIDES = ['ours', 'bare'] as const

/** Builds a regression check, which compares Waypost with one baseline and has no goal. */
export function row(
  name: string,
  unit: string,
  { ours, bare }: Readonly<Record<Side, readonly number[]>>,
): Row {
  return { name, title: name, unit, samples: { [WAYPOST]: ours, baseline: bare }, goals: [] }
}

/**
 * Returns a function that does the work on its first call, and returns the same promise from then
 * on.
 */
export function cached<Result>(work: () => Promise<Result>): () => Promise<Result> {
  let result: Promise<Result> | undefined
  return () => (result ??= work())
}

/**
 * Rejects if the work takes too long, so that a lost message fails one benchmark instead of hanging
 * the whole run.
 */
export async function within<Result>(
  limitMs: number,
  what: string,
  work: Promise<Result>,
): Promise<Result> {
  const late = Promise.withResolvers<never>()
  const timer = setTimeout(
    () => late.reject(new Error(`${what} took more than ${limitMs / 1_000} s`)),
    limitMs,
  )

  return Promise.race([work, late.promise]).finally(() => clearTimeout(timer))
}

export function median(values: readonly number[]): number {
  return quantile(values, 0.5)
}

/** Returns a quantile, interpolating between neighbouring values. */
export function quantile(values: readonly number[], share: number): number {
  if (values.length === 0) {
    return Number.NaN
  }

  const sorted = values.toSorted((a, b) => a - b)
  const at = share * (sorted.length - 1)
  const low = sorted[Math.floor(at)] as number
  const high = sorted[Math.ceil(at)] as number

  return low + (high - low) * (at - Math.floor(at))
}

/** The system's monotonic clock, which is the same in all processes. */
export const systemMs = () => Number(process.hrtime.bigint()) / 1e6

export const sleep = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms))

/**
 * Calls `work` for each item, with at most `concurrency` calls at a time. The results are in no
 * particular order.
 */
export async function mapConcurrently<Item, Result>(
  items: readonly Item[],
  concurrency: number,
  work: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const waiting = items.values()
  const results: Result[] = []
  const next = async () => {
    for (const item of waiting) {
      results.push(await work(item))
    }
  }

  await Promise.all(Array.from({ length: concurrency }, next))
  return results
}
