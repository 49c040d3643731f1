// Tests an attacker who announces fake peers and false regions so that the edge recommends them
// alongside an honest peer.

import { expect, it } from 'vitest'
import type { Signer } from '../../../protocol/core/identity/keys.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { signProviderList } from '../../../protocol/dht/crypto/provider-list.ts'
import { rootPrefix } from '../../../protocol/dht/key-space.ts'
import { newAddress, requestRoute } from '../../core/admission/gate-requests.edge.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { passFor } from '../../support/clients/passes.ts'
import { cidText, newPeer, RECORD_TYPE, randomBytes, signAnnouncement } from './http.edge.ts'

const WEUR = { continent: 'EU', longitude: '2' }
const APAC = { continent: 'AS', longitude: '100' }

/** Stores the peer's announcement, which always claims the region `weur`. */
async function announce(
  network: string,
  peer: Signer,
  { as = peer, from = newAddress(), cf = WEUR } = {},
) {
  const headers = {
    Authorization: `Bearer ${await passFor(as.id, { network })}`,
    'Content-Type': RECORD_TYPE,
  }
  const init = {
    method: 'PUT',
    headers,
    body: (await signAnnouncement(peer)).bytes as never,
    from,
    cf,
  }

  return (
    (await requestRoute(`/v1/dht/records/${peerIdText(peer.id)}?network=${network}`, init)).code ??
    'stored'
  )
}

/** Returns the region of each recommended peer. */
async function recommended(network: string) {
  const { text } = await requestRoute(`/v1/bootstrap?peers=1&network=${network}`)
  const peers: { id: string; region: string }[] = JSON.parse(text).peers
  return Object.fromEntries(peers.map(({ id, region }) => [id, region]))
}

it('accepts an announcement only with the pass of the peer that signed it', async () => {
  const [attacker, invented, honest] = [await newPeer(), await newPeer(), await newPeer()]
  expect(await announce('invented', invented, { as: attacker })).toBe('wrong-key')
  expect(await announce('invented', honest)).toBe('stored')
  expect(await recommended('invented')).toEqual({ [peerIdText(honest.id)]: 'weur' })
})

it("charges an announcement to the quota of the sender's IP address, whichever pass the sender uses", () =>
  deployedWith({ TEST_DHT_ADDRESS_RECORDS: 1 }, async () => {
    // With 17 peers and 16 shards, at least two peers share a shard.
    const peers = await Promise.all(Array.from({ length: 17 }, newPeer))
    const shards = peers.map(({ id }) =>
      peers.filter((other) => rootPrefix(other.id) === rootPrefix(id)),
    )
    const [first, second] = shards.find(({ length }) => length > 1) as [Signer, Signer]
    const from = newAddress()
    expect(await announce('quota', first, { from })).toBe('stored')
    expect(await announce('quota', second, { from })).toBe('over-quota')
    expect(await announce('quota', second)).toBe('stored')
  }))

it('samples peers by the region that the edge observed, not the one they claim', async () => {
  const [liar, honest] = [await newPeer(), await newPeer()]
  await announce('regions', liar, { cf: APAC })
  await announce('regions', honest)
  expect(await recommended('regions')).toEqual({
    [peerIdText(liar.id)]: 'apac',
    [peerIdText(honest.id)]: 'weur',
  })
})

it('ranks providers by the region that the edge observed, not the one they claim', async () => {
  const [liar, honest, key] = [await newPeer(), await newPeer(), randomBytes(32)]
  for (const [peer, region, cf] of [
    [liar, 'weur', APAC],
    [honest, '', WEUR],
  ] as const) {
    const body = (await signProviderList(peer, [key], {
      ttlSeconds: 600,
      region,
      createdMs: Date.now(),
    })) as never

    const headers = { Authorization: `Bearer ${await passFor(peer.id)}` }
    await requestRoute('/v1/dht/providers', {
      method: 'POST',
      headers,
      body,
      from: newAddress(),
      cf,
    })
  }

  const { text } = await requestRoute(`/v1/dht/providers/${cidText(key)}?near=weur`)
  expect(JSON.parse(text).providers).toMatchObject(
    [honest, liar].map(({ id }) => ({ peer: peerIdText(id) })),
  )
})
