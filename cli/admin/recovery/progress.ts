// Output of long commands, and a pool for their requests.

/** Requests that run at once. */
export const PARALLEL = 8

export const say = (line: string) =>
  void process.stdout.write(`${process.stdout.isTTY ? '\r\x1b[K' : ''}${line}\n`)

/** Shows a line that the next one replaces. Only in a terminal. */
export function showProgress(line: string): void {
  if (process.stdout.isTTY) process.stdout.write(`\r\x1b[K${line}`)
}

export const secondsSince = (startMs: number) => `${((performance.now() - startMs) / 1_000).toFixed(1)} s`

export const counted = (count: number, noun: string) =>
  `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`

/** Stops at the first error. */
export async function inParallel<Item>(
  items: AsyncIterable<Item> | Iterable<Item>,
  work: (item: Item) => Promise<unknown>,
  workers = PARALLEL,
): Promise<void> {
  const shared = (async function* () {
    yield* items
  })()
  const worker = async () => {
    for await (const item of shared) await work(item)
  }
  await Promise.all(Array.from({ length: workers }, worker))
}
