
import { Reader, utf8 } from '../../core/base/bytes.ts'
import type { Subtle } from '../../core/crypto/subtle-crypto.ts'
import type { Hash } from '../../core/crypto/suite.ts'
import type { TopicAddress } from '../address.ts'
import { GROUP_BYTES } from '../frames.ts'
import { toHex } from '../message.ts'
import { type Ed25519Key, ed25519Key } from './signatures.ts'

/** What a relay derives from the edge's secret: the key that endorses publishers, and the names of groups. */
export interface RelayKeys {
  readonly edgeKey: Ed25519Key
  /** Assigns a peer to two of `count` groups. The assignment is stable, but the peer cannot predict it. */
  groupsOf(peer: string, count: number): Promise<{ readonly home: string; readonly visit: string }>
}

export async function relayKeys(
  subtle: Subtle,
  hash: Hash,
  secret: Uint8Array,
  { network, name, tag }: TopicAddress,
): Promise<RelayKeys> {
  const derive = (purpose: string, ...about: readonly unknown[]) =>
    hash.hmac(secret, utf8(`waypost/1 topic ${purpose}${JSON.stringify([network, name, tag, ...about])}`))
  const group = async (index: number) => toHex((await derive('group', index)).subarray(0, GROUP_BYTES))
  return {
    edgeKey: await ed25519Key(subtle, await derive('edge key')),
    async groupsOf(peer, count) {
      const draw = new Reader(await derive('draw', peer))
      const home = draw.u32() % count
      const visit = count === 1 ? home : (home + 1 + (draw.u32() % (count - 1))) % count
      return { home: await group(home), visit: await group(visit) }
    },
  }
}
