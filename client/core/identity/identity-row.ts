// Encodes a stored identity as one row of bytes, for SQLite in Node, which cannot hold a
// `CryptoKey`.

import { concat, Reader } from '../../../protocol/core/base/bytes.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { PEER_ID_BYTES } from '../../../protocol/core/identity/peer-id.ts'
import type { StoredIdentity } from './database.ts'

const KEY_BYTES = 32

/**
 * The row has four parts: a byte that says whether a passphrase is needed (`locked`), the peer id,
 * an AES key, and the identity's encrypted secrets (`sealed`).
 */
export async function encodeIdentity(
  subtle: Subtle,
  { id, locked, sealed, key }: StoredIdentity,
): Promise<Uint8Array> {
  const raw = await subtle.exportKey('raw', key)
  if (!(raw instanceof ArrayBuffer)) {
    throw new TypeError('a raw key must be bytes')
  }

  return concat([Uint8Array.of(locked ? 1 : 0), id, new Uint8Array(raw), sealed])
}

export async function decodeIdentity(
  subtle: Subtle,
  bytes: Uint8Array,
): Promise<StoredIdentity | 'damaged'> {
  if (bytes.length < 1 + PEER_ID_BYTES + KEY_BYTES) {
    return 'damaged'
  }

  const reader = new Reader(bytes)
  const locked = reader.u8()
  const id = reader.bytes(PEER_ID_BYTES)
  const key = reader.bytes(KEY_BYTES)
  const algorithm = { name: 'AES-GCM' }

  return {
    id,
    locked: locked === 1,
    key: await subtle.importKey('raw', key, algorithm, false, ['encrypt', 'decrypt']),
    sealed: reader.rest(),
  }
}
