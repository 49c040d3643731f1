// A file that one browser provides in the DHT, and others fetch.

import type { PageClient } from '../../support/pages/page-client.ts'

export const FILE_BYTES = 8_000_000

declare global {
  var stopping: AbortController
}

/** Stores a file in which every block is different, and returns its CID and digest. */
export async function putFile(
  { page }: PageClient,
  bytes = FILE_BYTES,
): Promise<{ cid: string; digest: string }> {
  return page.evaluate(async (length) => {
    const bytes = new Uint8Array(length)
    let state = length

    for (let i = 0; i < length; i++) {
      state = (Math.imul(state, 1_103_515_245) + 12_345) >>> 0
      bytes[i] = state >>> 24
    }

    const digest = new Uint8Array(await crypto.subtle.digest('SHA-256', bytes))
    return {
      cid: await (await sdk.openDht(tab.waypost).ready).put(bytes),
      digest: [...digest].join(),
    }
  }, bytes)
}

/**
 * Returns the digest of the content, or the error code. Progress events are appended to
 * `tab.events`.
 */
export function getFile({ page }: PageClient, cid: string, provide = false): Promise<string> {
  return page.evaluate(
    async ([cid, provide]) => {
      globalThis.stopping = new AbortController()

      const onProgress = (
        _: number,
        { bytes, total }: { bytes: number; total: number | undefined },
      ) => tab.events.push(`${bytes} of ${total}`)

      try {
        const bytes = await (await sdk.openDht(tab.waypost).ready).get(cid, {
          onProgress,
          provide,
          signal: stopping.signal,
        })

        return [...new Uint8Array(await crypto.subtle.digest('SHA-256', bytes))].join()
      } catch (error) {
        return (error as { code?: string }).code ?? String(error)
      }
    },
    [cid, provide] as const,
  )
}

export async function waitForProgress({ page }: PageClient, share: number): Promise<void> {
  await page.waitForFunction(
    (bytes) => Number(tab.events.at(-1)?.split(' ')[0] ?? 0) >= bytes,
    FILE_BYTES * share,
    { timeout: 60_000, polling: 5 },
  )
}
