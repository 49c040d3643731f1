// The wire format of a file transfer.
//
// A file is a channel's stream (../transfers.ts) whose header also holds a `FileOffer`. To accept
// the file, the receiver writes a `FileRequest` for its contents, and closes its half. To decline,
// it resets the stream with `DECLINED`. When an outage has ended the stream, the sender opens
// another one with the same offer, and the receiver requests what it still lacks.
//
// A receiver may have kept the beginning of the file from an earlier transfer. Only then is the
// file hashed: the receiver first requests the hash of one range after another, and keeps its own
// bytes for as long as they match.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { inertType, safeFileName } from '../../../../protocol/core/base/file-labels.ts'
import { concat, utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import * as t from '../../../../protocol/core/base/formats/codec.ts'
import { toHex } from '../../../../protocol/core/base/formats/encoding.ts'
import { KIB, MIB } from '../../../../protocol/core/base/units.ts'
import { openSuite } from '../../identity/open-suite.ts'

/** The reset code with which a receiver declines a file. */
export const DECLINED = 1
/** Files are hashed, and stored while they are incomplete, in parts of this size. */
export const PART_BYTES = 4 * MIB
/** The longest range that is compared at once. Even a phone hashes it long before a timeout. */
export const RANGE_BYTES_MAX = 16 * PART_BYTES
export const HASH_BYTES = 32
/** How much of each end of a file goes into its `sample`. */
const SAMPLE_BYTES = 16 * KIB

export interface FileOffer {
  readonly name: string
  readonly type: string
  readonly size: number
  readonly metadata: unknown
  /** A hash of the first and last bytes, which tells most files of one name and size apart. */
  readonly sample: string
  /** Identifies the call of `sendFile` among those of the sending endpoint. */
  readonly call: number
  /** True if the receiving endpoint has accepted the offer before. */
  readonly isResumed: boolean
}

/** Asks for the hash of this range. An empty range asks for all bytes from there on instead. */
export const FILE_REQUEST = t.record({ start: t.u64, end: t.u64 })
export const REQUEST_BYTES = 8 + 8

export type FileRequest = t.Infer<typeof FILE_REQUEST>

/** Throws a RangeError if the value is not an offer. The name and the type are made harmless. */
export function parseOffer(value: unknown): FileOffer {
  const offer = (value ?? {}) as FileOffer
  const { name, type, size, sample, call } = offer
  const hasStrings = [name, type, sample].every((text) => typeof text === 'string')
  if (!hasStrings || !isCount(size) || !isCount(call)) {
    throw new RangeError('the header does not describe a file')
  }

  const withoutDirectory = name.replace(/^.*[\\/]/s, '')
  return { ...offer, name: safeFileName(withoutDirectory), type: inertType(type) }
}

function isCount(value: unknown): boolean {
  return Number.isSafeInteger(value) && (value as number) >= 0
}

/**
 * Names the file for as long as either page may reload. The receiver computes this itself, so a
 * sender cannot pass one file off as another that the user has already accepted.
 */
export function fileIdOf(senderId: string, { name, type, size, sample }: FileOffer) {
  return hashOf(utf8(JSON.stringify([senderId, name, type, size, sample]))).then(toHex)
}

export async function sampleOf(file: Blob): Promise<string> {
  const tailStart = Math.max(0, file.size - SAMPLE_BYTES)
  const ends = [readRange(file, 0, SAMPLE_BYTES), readRange(file, tailStart, file.size)]

  return toHex(await hashOf(concat(await Promise.all(ends))))
}

/** WebCrypto cannot hash a stream, so the result is a hash of the hashes of the parts. */
export async function hashRange(file: Blob, { start, end }: FileRequest): Promise<Uint8Array> {
  const hashes: Uint8Array[] = []

  for (let position = start; position < end; position += PART_BYTES) {
    const part = await readRange(file, position, Math.min(position + PART_BYTES, end))
    hashes.push(await hashOf(part))
  }

  return hashOf(concat(hashes))
}

async function hashOf(bytes: Uint8Array): Promise<Uint8Array> {
  const suite = await openSuite()
  return suite.hash.sha256(bytes)
}

/**
 * Browsers refuse to read a file that has changed on disk since it was chosen, so all ranges come
 * from the same contents.
 */
export async function readRange(file: Blob, start: number, end: number) {
  try {
    return new Uint8Array(await file.slice(start, end).arrayBuffer())
  } catch (cause) {
    const hint = 'It may have been changed or deleted. `cause` has the details.'
    throw new WaypostError('storage-failed', 'the file could not be read', { cause, hint })
  }
}
