// Works out where the DHT keeps a name. An application has no need for this, so the API does not
// offer it.

import { utf8 } from '../../protocol/core/base/formats/bytes.ts'
import { toHex } from '../../protocol/core/base/formats/encoding.ts'
import { pureHash } from '../../protocol/core/crypto/pure-ed25519.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { nameKey } from '../../protocol/dht/crypto/record-signature.ts'
import { leadingBits, ROOTS, rootPrefix } from '../../protocol/dht/key-space.ts'

const SHOWN_BITS = 16

export interface Place {
  /** In hexadecimal. */
  readonly key: string
  readonly firstBits: string
  /** The prefix of the shard that holds the key, which is one of `shards`. */
  readonly shard: string
  readonly shards: readonly string[]
}

export async function locate(ownerId: string, name: string): Promise<Place> {
  const key = await nameKey(pureHash, parsePeerId(ownerId), utf8(name))

  return {
    key: toHex(key),
    firstBits: leadingBits(key, SHOWN_BITS),
    shard: rootPrefix(key),
    shards: ROOTS,
  }
}
