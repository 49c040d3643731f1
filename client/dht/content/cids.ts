// Parses the CIDs that applications pass in. A CID consists of a hash, which names a block, and a
// codec, which says how to interpret the block.

import { CID } from 'multiformats/cid'
import { create } from 'multiformats/hashes/digest'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type BlockName, isHashCode } from '../../../protocol/dht/block-exchange/frames.ts'
import { KEY_BYTES } from '../../../protocol/dht/key-space.ts'
import { readValue } from '../../../protocol/dht/records/record.ts'
import { type HashCode, SHA2_256, type StoredRecord } from '../../../protocol/dht/types.ts'

/** The codecs of a block of plain bytes, and of an inner node of a UnixFS file. */
export const RAW = 0x55
export const DAG_PB = 0x70

/** A CID whose hash the DHT can look up. */
export interface ContentAddress {
  readonly cid: CID
  readonly codec: number
  readonly block: BlockName
}

/**
 * Parses a CID. Throws a TypeError or RangeError if the value is not a CID, or if its hash is
 * neither SHA-256 nor BLAKE3.
 */
export function parseContentAddress(method: string, value: unknown): ContentAddress {
  const cid = parseCid(method, value)
  const address = toContentAddress(cid)
  if (address === undefined) {
    throw new RangeError(`${method}: the CID's hash must be SHA-256 or BLAKE3, of 32 bytes`)
  }

  return address
}

/** Returns undefined if the CID uses an unsupported hash function. */
export function toContentAddress(cid: CID): ContentAddress | undefined {
  const { code, digest } = cid.multihash
  if (digest.length !== KEY_BYTES || !isHashCode(code)) {
    return undefined
  }

  return { cid, codec: cid.code, block: { code, digest } }
}

export function createCid(codec: number, digest: Uint8Array, code: HashCode = SHA2_256): CID {
  return CID.createV1(codec, create(code, digest))
}

/** Returns the bytes of a verified value, unless the CID names another hash function. */
export function contentOf(
  record: StoredRecord,
  { code }: BlockName,
): Uint8Array<ArrayBuffer> | undefined {
  const parsed = readValue(record.bytes)
  return parsed?.code === code ? parsed.value.slice() : undefined
}

function parseCid(method: string, value: unknown): CID {
  if (typeof value !== 'string' && (typeof value !== 'object' || value === null)) {
    throw new TypeError(`${method}: a CID must be a string or a CID object`)
  }

  let cause: unknown
  try {
    const cid = typeof value === 'string' ? CID.parse(value) : CID.asCID(value)
    if (cid !== null) {
      return cid.toV1()
    }
  } catch (error) {
    cause = error
  }

  const shown = typeof value === 'string' ? JSON.stringify(value) : 'an object'
  throw new RangeError(`${method}: not a CID: ${shown}`, { cause })
}

/** The error for a block that matches its hash, but is not a part of a file that we can read. */
export function unreadableBlockError(problem: string, cause?: unknown): WaypostError {
  const hint = 'The DHT reads only raw blocks and UnixFS files.'
  return new WaypostError('unsupported', `a block of this CID is ${problem}`, { cause, hint })
}
