// Collects the parts of blobs. A client uploads the parts in order, and then appends the signed
// entry that names the blob's hash. Until then the parts are only in memory.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import type { PlatformSuite } from '../../protocol/core/crypto/platform-suite.ts'
import type { LogEntry } from '../../protocol/documents/entry.ts'
import { readBlobName } from '../../protocol/documents/entry-bodies.ts'
import type { RequestResult } from '../../protocol/documents/frames.ts'
import { BLOB_BYTES_MAX, CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import type { LogClient, SocketRecord } from './log-client.ts'

/**
 * Maximum number of uploaded parts held in memory, which is enough for two blobs of the maximum
 * size. Above this limit, the upload that has been idle longest is dropped.
 */
const UPLOAD_PARTS_MAX = (2 * BLOB_BYTES_MAX) / CHUNK_BYTES

/**
 * Uploads in progress, the longest idle first. The map is global because all documents in an
 * isolate share its memory limit. Its keys are plain records, since a `LogClient` would keep its
 * whole Durable Object in memory after an eviction.
 */
const uploads = new Map<SocketRecord, Uint8Array[]>()

/** Part 0 starts a new upload. A part that is out of order ends the upload with `stale`. */
export function addUploadPart(client: LogClient, index: number, part: Uint8Array): RequestResult {
  // A valid upload is added again below, which moves it to the end of the map.
  const earlierParts = takeUpload(client)
  const parts = index === 0 ? [] : earlierParts

  // Only the last part may be shorter than the others, so nothing can follow a short one.
  const isNext = index === parts.length && parts.every(({ length }) => length === CHUNK_BYTES)
  if (!isNext || part.length > CHUNK_BYTES) {
    return 'stale'
  }

  uploads.set(client.record, [...parts, part.slice()])

  dropOldestUploads()

  return 'ok'
}

/** Ends the client's upload, and returns the parts that it had. */
export function takeUpload({ record }: LogClient): Uint8Array[] {
  const parts = uploads.get(record) ?? []
  uploads.delete(record)

  return parts
}

/** An entry names its blob by hash and length. Resolves to true if the parts have exactly those. */
export async function matchesBlobName(
  suite: PlatformSuite,
  entry: LogEntry,
  parts: readonly Uint8Array[],
): Promise<boolean> {
  const { hash, length } = readBlobName(entry)
  const hasRightLength = (part: Uint8Array, index: number) =>
    part.length === Math.min(CHUNK_BYTES, length - index * CHUNK_BYTES)

  const hasAllParts = parts.length === Math.ceil(length / CHUNK_BYTES)
  if (length > BLOB_BYTES_MAX || !hasAllParts || !parts.every(hasRightLength)) {
    return false
  }

  return equalBytes(await suite.hash.sha256(...parts), hash)
}

function dropOldestUploads(): void {
  let partCount = [...uploads.values()].flat().length

  for (const [record, parts] of uploads) {
    if (partCount <= UPLOAD_PARTS_MAX) {
      break
    }

    uploads.delete(record)
    partCount -= parts.length
  }
}
