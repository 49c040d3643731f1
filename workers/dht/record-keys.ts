// Parses the key in a request path, which may be a CID, a PeerId or a bare multihash.

import { CID } from 'multiformats/cid'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import { isPeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { KEY_BYTES } from '../../protocol/dht/key-space.ts'
import { BLAKE3, type HashCode, type Key, SHA2_256 } from '../../protocol/dht/types.ts'

export interface ParsedKey {
  readonly key: Key
  /** The hash function, if the key is a digest. */
  readonly hashCode: HashCode
}

/** Returns undefined if the text is not a valid key or uses an unsupported hash function. */
export function parseKey(text: string): ParsedKey | undefined {
  // PeerIds and the keys of name records are bare multihashes rather than CIDs.
  if (isPeerId(text)) {
    return { key: parsePeerId(text), hashCode: SHA2_256 }
  }

  const { code, digest } = parseCid(text)?.multihash ?? {}
  if (digest?.length !== KEY_BYTES || (code !== SHA2_256 && code !== BLAKE3)) {
    return undefined
  }

  return { key: digest, hashCode: code }
}

/** Returns undefined if the text is not a CID. */
export function parseCid(text: string): CID | undefined {
  return unlessThrown(() => CID.parse(text))
}
