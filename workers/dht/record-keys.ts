// Reads the key in a request: the CID of content, the PeerId of a peer, or the multihash of any key.

import { CID } from 'multiformats/cid'
import { isPeerId, parsePeerId } from '../../protocol/core/identity/peer-id.ts'
import { BLAKE3, type HashCode, type Key, SHA2_256 } from '../../protocol/dht/types.ts'

export interface NamedKey {
  readonly key: Key
  /** The hash function, if the key is a digest. */
  readonly hashCode: HashCode
}

const KEY_BYTES = 32

/** Returns undefined if the text is no key, or its hash function is not used here. */
export function namedKey(text: string): NamedKey | undefined {
  // PeerIds and keys of names are multihashes without a CID around them.
  if (isPeerId(text)) return { key: parsePeerId(text), hashCode: SHA2_256 }
  const { code, digest } = cidOf(text)?.multihash ?? {}
  if (digest?.length !== KEY_BYTES || (code !== SHA2_256 && code !== BLAKE3)) return undefined
  return { key: digest, hashCode: code }
}

export function cidOf(text: string): CID | undefined {
  try {
    return CID.parse(text)
  } catch {
    return undefined
  }
}
