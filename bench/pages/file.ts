// What the file pages of all libraries share. The guest's message says how many bytes it wants.

import { query } from './chat.ts'

const WARM_UP_BYTES = 2_000_000
/** The most that `getRandomValues` fills at once. */
const BLOCK_BYTES = 65_536

export const wantedBytes = Number(query.bytes ?? WARM_UP_BYTES)

/** The parts all refer to one block, so even a large file takes no time to create. */
export function fileOf(bytes: number): File {
  const block = new Blob([crypto.getRandomValues(new Uint8Array(BLOCK_BYTES))])
  const blocks = Array<Blob>(Math.ceil(bytes / BLOCK_BYTES)).fill(block)
  return new File([new Blob(blocks).slice(0, bytes)], 'video.mp4')
}

export function checkSize(bytes: number): void {
  if (bytes !== wantedBytes) {
    throw new Error(`received ${bytes} bytes instead of ${wantedBytes}`)
  }
}
