// The DHT keys of names. The key of a value is its digest, and the key of an announcement is the PeerId.

import type { Hash } from '../../core/crypto/suite.ts'
import { IPNS, NAME_LABEL } from './labels.ts'

/** Returns the key of a name. Every client that knows the owner and the salt can read the name. Only the owner can sign it. */
export function nameKey(hash: Hash, peer: Uint8Array, salt: Uint8Array): Promise<Uint8Array> {
  return hash.sha256(NAME_LABEL, peer, salt)
}

/** Returns the key of an IPNS name, given as its multihash. */
export function ipnsKey(hash: Hash, name: Uint8Array): Promise<Uint8Array> {
  return hash.sha256(IPNS, name)
}
