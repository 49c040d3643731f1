// Computes checkpoints with the client's own function. This file runs in Node and in browsers.

import { mergeLog } from '../../client/documents/updates.ts'

/** The log is compacted twice, so the second checkpoint builds on the first. */
export async function checkpointHash(base64Log: readonly string[]): Promise<string> {
  const log = base64Log.map((entry) => Uint8Array.from(atob(entry), (byte) => byte.charCodeAt(0)))
  const half = log.length >> 1
  const checkpoint = mergeLog([
    mergeLog(log.slice(0, half)) as Uint8Array,
    ...log.slice(half),
  ]) as Uint8Array
  return new Uint8Array(await crypto.subtle.digest('SHA-256', checkpoint.slice())).join()
}
