// Limits of attachments, at the edge and in the client, and how a file is divided into chunks.

import { DAY_MS, KIB, MIB } from '../../core/base/units.ts'
import { SIZES } from '../../core/crypto/suite.ts'

/** Each chunk is one request and one stored row, so a photo of 3 MB takes six requests. */
export const CHUNK_BYTES = 512 * KIB
/**
 * Maximum size of an attachment, whatever the allowance. Each one is a Durable Object, which a
 * backup restores in a single transaction. A larger file is rejected with `too-large`.
 */
export const ATTACHMENT_BYTES_MAX = 256 * MIB
/** A download that returns a whole file refuses a larger one, unless it is given `maxBytes`. */
export const DOWNLOAD_BYTES_DEFAULT = 64 * MIB
/**
 * A larger file cannot wait on the device for its upload. A queued file is stored in one commit, so
 * that a crash leaves no part of it behind, and is in memory until then.
 */
export const QUEUED_FILE_BYTES_MAX = 64 * MIB

/** The edge deletes an upload that has not finished within this time. */
export const UPLOAD_LIFETIME_MS = DAY_MS
/** How long an attachment without a document is kept, by default and at most. */
export const ATTACHMENT_TTL_DEFAULT_MS = 7 * DAY_MS
export const ATTACHMENT_TTL_MAX_MS = 30 * DAY_MS

/** The id is random, and long enough that nobody can guess it. */
export const ATTACHMENT_ID_BYTES = 16

// ---- chunks -------------------------------------------------------------------------------------

/** Each encrypted chunk also holds the hash of the next one, and a tag. */
export const CHUNK_OVERHEAD_BYTES = SIZES.hash + SIZES.tag

/** An empty file has one empty chunk. */
export function chunkCount(size: number): number {
  return Math.max(1, Math.ceil(size / CHUNK_BYTES))
}

export function chunkIndexes(size: number): number[] {
  return Array.from({ length: chunkCount(size) }, (_, index) => index)
}

export function sealedLength(size: number, index: number): number {
  return Math.min(CHUNK_BYTES, size - index * CHUNK_BYTES) + CHUNK_OVERHEAD_BYTES
}
