// What the recovery commands share: a stopwatch, and a pool that runs their requests in parallel.

/** How many requests run concurrently. */
export const PARALLEL = 8

export const secondsSince = (startMs: number) =>
  `${((performance.now() - startMs) / 1_000).toFixed(1)} s`

/** Runs `work` on the items with limited concurrency, and stops at the first error. */
export async function inParallel<Item>(
  items: AsyncIterable<Item> | Iterable<Item>,
  work: (item: Item) => Promise<unknown>,
  workers = PARALLEL,
): Promise<void> {
  // The workers share one iterator, so each item goes to one of them, and an error ends it for all.
  async function* iterate() {
    yield* items
  }
  const shared = iterate()

  const worker = async () => {
    for await (const item of shared) {
      await work(item)
    }
  }

  await Promise.all(Array.from({ length: workers }, worker))
}
