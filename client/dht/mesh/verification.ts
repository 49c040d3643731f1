// Verifies records and providers from the mesh, and converts them for its machine.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import { verifyProvidedKey } from '../../../protocol/dht/crypto/provider-list.ts'
import { type VerifyingSuite, verifyRecord } from '../../../protocol/dht/crypto/record-signature.ts'
import type { Checked, PublicationKind } from '../../../protocol/dht/mesh/types.ts'
import { encodeProvidedKey, readProvidedKey } from '../../../protocol/dht/records/provider-list.ts'
import type { Key, ProvidedHead, ProvidedKey, StoredRecord, Verified } from '../../../protocol/dht/types.ts'

const NO_DIGEST = new Uint8Array()

/** Returns undefined if the bytes are invalid, or belong to another key. */
export async function checked(
  suite: VerifyingSuite,
  given: PublicationKind,
  key: Key,
  bytes: Uint8Array,
  nowMs: number,
): Promise<Checked | undefined> {
  if (given === 'record') {
    const record = await verifyRecord(suite, bytes, key, nowMs)
    return typeof record === 'string' ? undefined : ofRecord(record, nowMs)
  }
  const read = readProvidedKey(bytes)
  if (read === undefined || !equalBytes(read.provided.key, key)) return undefined
  const head = await verifyProvidedKey(suite, read.head.bytes, read.provided, nowMs)
  return typeof head === 'string' ? undefined : ofProvided(head, read.provided)
}

export function ofRecord(record: Verified<StoredRecord>, nowMs: number): Checked {
  const { bytes } = record
  if (record.kind === 'value') {
    const expiresAtMs = nowMs + record.ttlSeconds * 1_000
    return { bytes, expiresAtMs, final: true, sequence: 0n, digest: NO_DIGEST, peer: undefined }
  }
  const expiresAtMs =
    record.kind === 'ipns' ? record.expiresAtMs : record.createdMs + record.ttlSeconds * 1_000
  const { sequence, digest } = record
  return { bytes, expiresAtMs, final: false, sequence, digest, peer: undefined }
}

export function ofProvided(head: Verified<ProvidedHead>, provided: ProvidedKey): Checked {
  return {
    bytes: encodeProvidedKey(head.bytes, provided),
    expiresAtMs: head.createdMs + head.ttlSeconds * 1_000,
    final: false,
    // The newest announcement of a peer for a key wins.
    sequence: BigInt(head.createdMs),
    digest: head.id,
    peer: head.peer,
  }
}
