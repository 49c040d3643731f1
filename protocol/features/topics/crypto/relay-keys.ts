// The values that a topic's relay derives from the edge's secret: the key with which it endorses
// publishers, and the names of the groups.

import { Reader, utf8 } from '../../../core/base/formats/bytes.ts'
import { toHex } from '../../../core/base/formats/encoding.ts'
import { type Ed25519Key, nativeEd25519 } from '../../../core/crypto/ed25519.ts'
import type { Subtle } from '../../../core/crypto/subtle-crypto.ts'
import type { Hash } from '../../../core/crypto/suite.ts'
import type { TopicAddress } from '../address.ts'
import { GROUP_BYTES } from '../frames.ts'

export interface RelayKeys {
  /** The key with which the relay endorses publishers and signs the subscribers' permits. */
  readonly edgeKey: Ed25519Key
  /**
   * Assigns a peer to two of `count` groups, and returns their names. The peer stays in its `home`
   * group, and only visits the `temporary` one to get links to random peers. The assignment is
   * stable, but the peer cannot predict it.
   */
  assignGroups(
    peer: string,
    count: number,
  ): Promise<{ readonly home: string; readonly temporary: string }>
}

export async function relayKeys(
  subtle: Subtle,
  hash: Hash,
  secret: Uint8Array,
  { network, name, tag }: TopicAddress,
): Promise<RelayKeys> {
  const derive = (purpose: string, ...details: readonly unknown[]) => {
    const context = JSON.stringify([network, name, tag, ...details])
    return hash.hmac(secret, utf8(`waypost/1 topic ${purpose}${context}`))
  }

  const groupName = async (index: number) => {
    const digest = await derive('group', index)
    return toHex(digest.subarray(0, GROUP_BYTES))
  }

  const seed = await derive('edge key')
  return {
    edgeKey: await nativeEd25519(subtle).signingKey(seed),

    async assignGroups(peer, count) {
      const randomness = new Reader(await derive('draw', peer))
      const homeIndex = randomness.u32() % count

      // The temporary group is any other group, if there is one.
      const offset = count === 1 ? 0 : 1 + (randomness.u32() % (count - 1))
      const temporaryIndex = (homeIndex + offset) % count

      return { home: await groupName(homeIndex), temporary: await groupName(temporaryIndex) }
    },
  }
}
