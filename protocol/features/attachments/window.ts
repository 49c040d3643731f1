// Decides how many chunks a client may have in flight in one direction.
//
// Several chunks hide the round trips of a fast link. On a slow link they gain nothing, and each
// takes so much longer that it could time out. So the window starts at one chunk, and grows only
// while chunks finish quickly.

import { CHUNK_BYTES } from './limits.ts'

export const WINDOW_CHUNKS_MIN = 1
/** This also bounds the chunks that one transfer has sent or read ahead, and so its memory. */
export const WINDOW_CHUNKS_MAX = 6

/**
 * The window grows if a whole chunk takes less than the first time, and shrinks above the second.
 */
const QUICK_CHUNK_MS = 1_000
const SLOW_CHUNK_MS = 2_000

/**
 * A chunk that takes this long shows that the link has suddenly become much slower. All chunks but
 * the oldest are then cancelled and repeated later, so that the oldest has the link to itself.
 */
export const OVERDUE_CHUNK_MS = 10_000

export type ChunkOutcome =
  | { readonly kind: 'transferred'; readonly bytes: number; readonly durationMs: number }
  /** The chunk was refused or lost, or it is overdue. */
  | { readonly kind: 'failed' }

/** Returns the new size of a window, in chunks. */
export function resizeWindow(size: number, outcome: ChunkOutcome): number {
  if (outcome.kind === 'failed') {
    return WINDOW_CHUNKS_MIN
  }

  const { bytes, durationMs } = outcome
  if (durationMs > SLOW_CHUNK_MS) {
    return Math.max(WINDOW_CHUNKS_MIN, size - 1)
  }

  // The short chunk at the end of a file can be quick even on a slow link.
  const wholeChunkMs = (durationMs * CHUNK_BYTES) / bytes
  return wholeChunkMs < QUICK_CHUNK_MS ? Math.min(WINDOW_CHUNKS_MAX, size + 1) : size
}
