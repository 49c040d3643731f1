// Tests the quota for IPNS records. Publishing one requires no pass, so without a quota an attacker
// could publish unlimited names.

import { generateKeyPair } from '@libp2p/crypto/keys'
import { createIPNSRecord, marshalIPNSRecord } from 'ipns'
import { expect, it } from 'vitest'
import { ipnsKey } from '../../../protocol/dht/crypto/record-signature.ts'
import { rootPrefix } from '../../../protocol/dht/key-space.ts'
import { SHARD_ANONYMOUS_SHARES } from '../../../protocol/dht/shard/quota.ts'
import { newAddress, requestRoute } from '../../core/admission/gate-requests.edge.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { cidText, randomBytes, suite } from '../edge/http.edge.ts'

/**
 * Creates an IPNS name that falls in shard 0000, and returns a function that publishes the name.
 */
async function newName(): Promise<(from: string, sequence?: bigint) => Promise<number>> {
  const key = await generateKeyPair('Ed25519')
  const name = key.publicKey.toCID()
  if (rootPrefix(await ipnsKey(suite.hash, name.multihash.bytes)) !== '0000') {
    return newName()
  }

  return async (from, sequence = 1n) => {
    const record = await createIPNSRecord(
      key,
      `/ipfs/${cidText(randomBytes(32))}`,
      sequence,
      600_000,
    )

    const headers = { 'Content-Type': 'application/vnd.ipfs.ipns-record' }
    const init = { method: 'PUT', headers, body: marshalIPNSRecord(record) as never, from }
    return (await requestRoute(`/routing/v1/ipns/${name}?network=ipns-quota`, init)).status
  }
}

it(
  "charges IPNS records to the sender's address, counting each name once",
  () =>
    deployedWith({ TEST_DHT_PEER_RECORDS: 1, TEST_DHT_ADDRESS_RECORDS: 2 }, async () => {
      const [attacker, victim] = [newAddress(), newAddress()]
      const statuses: number[] = []

      for (let n = 0; n < SHARD_ANONYMOUS_SHARES; n++) {
        statuses.push(await (await newName())(attacker))
      }

      const publish = await newName()
      for (const sequence of [1n, 2n, 3n]) {
        expect(await publish(victim, sequence)).toBe(200)
      }

      expect(statuses).toEqual([200, 200, ...Array(SHARD_ANONYMOUS_SHARES - 2).fill(507)])
    }),
  60_000,
)
