// What the pages that read from a DHT share. Each reads one record as soon as it has loaded.

type Get = (key: string) => Promise<Uint8Array>

export const RECORD_BYTES = 1_000

declare global {
  /** Resolves to the milliseconds that a read takes. */
  var timeRead: (key: string) => Promise<number>
  /** When the first record arrived, in milliseconds since the navigation began. */
  var firstRead: Promise<number>
}

export function run(open: (query: URLSearchParams) => Promise<Get>): void {
  const query = new URLSearchParams(location.search)
  const opening = open(query)

  globalThis.timeRead = async (key) => {
    const get = await opening
    const startMs = performance.now()
    const { length } = await get(key)
    if (length !== RECORD_BYTES) {
      throw new Error(`the record has ${length} bytes`)
    }

    return performance.now() - startMs
  }

  globalThis.firstRead = timeRead(query.get('key')!).then(() => performance.now())
}
