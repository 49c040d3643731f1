// Verifies records and provider entries, and converts them to and from the items that the mesh
// machine works with. A provider entry consists of its list's head, and a Merkle path which proves
// that the key is in the list.

import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { verifyProvidedKey } from '../../../protocol/dht/crypto/provider-list.ts'
import { type VerifyingSuite, verifyRecord } from '../../../protocol/dht/crypto/record-signature.ts'
import type { ItemKind, LookupResult, VerifiedItem } from '../../../protocol/dht/mesh/types.ts'
import { encodeProvidedKey, readProvidedKey } from '../../../protocol/dht/records/provider-list.ts'
import {
  type DhtAnswer,
  isDhtRefusal,
  type Key,
  type ProvidedKey,
  type ProviderEntry,
  type ProviderListHead,
  recordExpiryMs,
  type StoredRecord,
  type Verified,
} from '../../../protocol/dht/types.ts'

/** Returns undefined if the bytes are invalid, or belong to another key. */
export async function verifyItem(
  suite: VerifyingSuite,
  itemKind: ItemKind,
  key: Key,
  bytes: Uint8Array,
  nowMs: number,
): Promise<VerifiedItem | undefined> {
  if (itemKind === 'record') {
    const record = await verifyRecord(suite, bytes, key, nowMs)
    return isDhtRefusal(record) ? undefined : recordToItem(record, nowMs)
  }

  const entry = readProvidedKey(bytes)
  if (entry === undefined || !equalBytes(entry.provided.key, key)) {
    return undefined
  }

  const head = await verifyProvidedKey(suite, entry.head.bytes, entry.provided, nowMs)
  return isDhtRefusal(head) ? undefined : providedKeyToItem(head, entry.provided)
}

export function recordToItem(record: Verified<StoredRecord>, nowMs: number): VerifiedItem {
  const { bytes } = record

  // A `value` record is stored under the hash of its content, so it has only one version. It has no
  // timestamp, so its lifetime starts now.
  if (record.kind === 'value') {
    const expiresAtMs = nowMs + record.ttlSeconds * 1_000
    return {
      bytes,
      expiresAtMs,
      isImmutable: true,
      sequence: 0n,
      digest: NO_BYTES,
      peer: undefined,
    }
  }

  // An IPNS record states when it expires. The others state their creation time and lifetime.
  const expiresAtMs = record.kind === 'ipns' ? record.expiresAtMs : recordExpiryMs(record)
  const { sequence, digest } = record
  return { bytes, expiresAtMs, isImmutable: false, sequence, digest, peer: undefined }
}

/** Converts one key of a provider list, together with the signed head that vouches for it. */
export function providedKeyToItem(
  head: Verified<ProviderListHead>,
  provided: ProvidedKey,
): VerifiedItem {
  return {
    bytes: encodeProvidedKey(head.bytes, provided),
    expiresAtMs: recordExpiryMs(head),
    isImmutable: false,
    // For each key, the entry from a peer's newest provider list wins.
    sequence: BigInt(head.createdMs),
    digest: head.id,
    peer: head.peer,
  }
}

export function toRecordAnswer({ items: [best] }: LookupResult): DhtAnswer {
  if (best === undefined) {
    return { kind: 'nothing' }
  }

  return { kind: 'record', bytes: best.bytes, expiresAtMs: best.expiresAtMs }
}

/**
 * Converts a lookup's result to an answer with up to `limit` providers. The answer lists the signed
 * heads separately, and each provider refers to its head by `headIndex`.
 */
export function toProvidersAnswer({ items }: LookupResult, limit: number): DhtAnswer {
  const heads: Uint8Array[] = []
  const providers: ProviderEntry[] = []

  for (const { bytes, expiresAtMs, peer } of items.slice(0, limit)) {
    const entry = readProvidedKey(bytes)
    if (entry === undefined || peer === undefined) {
      continue
    }

    const { index, path } = entry.provided
    providers.push({ peer, headIndex: heads.length, index, path, expiresAtMs })
    heads.push(entry.head.bytes)
  }

  return { kind: 'providers', heads, providers }
}
