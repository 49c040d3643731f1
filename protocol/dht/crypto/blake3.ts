// BLAKE3 from noble, since WebCrypto does not support this hash function. This is a separate,
// lazily loaded module so that computing a digest does not pull in the post-quantum code in
// protocol/core/crypto/noble.ts.

import { blake3 } from '@noble/hashes/blake3.js'

/** Returns the unkeyed 32-byte digest. */
export function blake3Of(bytes: Uint8Array): Uint8Array {
  return blake3(bytes)
}
