// Progress output for long-running commands, and a pool that runs their requests in parallel.

/** How many requests run concurrently. */
export const PARALLEL = 8

export const say = (line: string) =>
  void process.stdout.write(`${process.stdout.isTTY ? '\r\x1b[K' : ''}${line}\n`)

/**
 * Shows a progress line that the next output overwrites. Does nothing unless stdout is a terminal.
 */
export function showProgress(line: string): void {
  if (process.stdout.isTTY) {
    process.stdout.write(`\r\x1b[K${line}`)
  }
}

export const secondsSince = (startMs: number) =>
  `${((performance.now() - startMs) / 1_000).toFixed(1)} s`

export const counted = (count: number, noun: string) =>
  `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`

/** Runs `work` on the items with limited concurrency, and stops at the first error. */
export async function inParallel<Item>(
  items: AsyncIterable<Item> | Iterable<Item>,
  work: (item: Item) => Promise<unknown>,
  workers = PARALLEL,
): Promise<void> {
  const shared = (async function* () {
    yield* items
  })()
  const worker = async () => {
    for await (const item of shared) {
      await work(item)
    }
  }

  await Promise.all(Array.from({ length: workers }, worker))
}
