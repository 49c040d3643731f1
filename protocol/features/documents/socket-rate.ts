// The rate limit of a document's socket. The edge enforces it, and a client paces itself by it.

import type { Rate } from '../../core/base/token-bucket.ts'
import { KIB } from '../../core/base/units.ts'
import type { DocumentFrame } from './frames.ts'

/** A socket that exceeds this many tokens is closed with `rate-limited`. */
export const SOCKET_RATE: Rate = { perSecond: 200, burst: 2_000 }

/**
 * A client's requests wait for this lower limit. The rest is for the frames that never wait, and
 * for a network that holds frames back and then delivers them together.
 */
export const REQUEST_RATE: Rate = { perSecond: 180, burst: 1_200 }

const TOKENS_BY_KIND: Partial<Record<DocumentFrame['kind'], number>> = {
  edit: 1,
  presence: 1,
  countFeed: 1,
  writeFeed: 1,
  append: 20,
  appendRun: 20,
}
const TOKENS_FOR_OTHER_KINDS = 4
const TOKENS_PER_BYTE = 1 / (32 * KIB)

export function countTokens({ kind, payload }: DocumentFrame): number {
  return (TOKENS_BY_KIND[kind] ?? TOKENS_FOR_OTHER_KINDS) + payload.length * TOKENS_PER_BYTE
}
