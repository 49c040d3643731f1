// Checks the golden bytes of broadcasts and of presence in the roster, using fixed randomness.
// Changing them changes the protocol, and its models in proofs/.

import { createDecipheriv, createHash, createHmac, createPublicKey, verify } from 'node:crypto'
import { beforeAll, describe, expect, it } from 'vitest'
import type { Identity } from '../../../client/core/identity/identity.ts'
import { RosterPresence } from '../../../client/core/room/roster-presence.ts'
import { associatedData, roomTag } from '../../../protocol/core/group-encryption/frames.ts'
import { SenderChain } from '../../../protocol/core/group-encryption/key-chain.ts'
import { BROADCAST_HELD_MS } from '../../../protocol/core/group-encryption/limits.ts'
import { identityFromSeed } from '../../../protocol/core/identity/keys.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { digest, fixedSuite, hex } from '../crypto/golden.ts'
import { company, ed25519, idBytes, idOf, type Member, PLACE } from './members.ts'

const suite = fixedSuite('golden broadcast')
let alice: Member
let bob: Member
beforeAll(async () => {
  const members = await company(suite, 6)
  ;[alice, bob] = members as [Member, Member]
  await alice.says('hello')
  await alice.says('hello')
  for (const frame of alice.frames) await bob.hears(alice.id, frame)
  await bob.waits(BROADCAST_HELD_MS)
})

/** HKDF-Expand, built from Node’s HMAC. */
function expand(key: Uint8Array, label: string, length: number): Buffer {
  const one = createHmac('sha256', key).update(label).update(Uint8Array.of(1)).digest()
  const two = createHmac('sha256', key).update(one).update(label).update(Uint8Array.of(2)).digest()
  return Buffer.concat([one, two]).subarray(0, length)
}

describe('golden bytes', () => {
  it('match for the room tag and the associated data of a frame', async () => {
    const tag = await roomTag(suite.hash, PLACE.network, PLACE.room)
    expect(hex(tag)).toMatchInlineSnapshot(
      `"ba1ccf80d3ff28ef5a3394c88f77406f69b92100081d7b4f3170be8b7b363a0d"`,
    )
    expect(
      hex(associatedData(tag, idBytes(1), { id: idBytes(2).subarray(0, 8), counter: 3 })),
    ).toMatchInlineSnapshot(
      `"b1ba1ccf80d3ff28ef5a3394c88f77406f69b92100081d7b4f3170be8b7b363a0d41514542415145424151454241514542415145424151416749434167494300000003"`,
    )
  })

  it('match for each step of a key chain', async () => {
    const chain = new SenderChain(
      fixedSuite('golden chain'),
      await ed25519.signingKey(new Uint8Array(32)),
      0,
    )
    const keys: string[] = []
    for (let step = 0; step < 3; step++) {
      keys.push(hex(chain.key.subarray(0, 32)))
      await chain.seal(new Uint8Array(), new Uint8Array(64))
    }
    expect(keys).toMatchInlineSnapshot(`
      [
        "60cfb3e1e0d0a85297029508a597b3bac9a6c22def33124301861ad2d9a522a3",
        "d5eb58b704b3fd660ab037660255c231f15452168de1a25addbe1bb5f5e2045c",
        "ea2f92b168e8b92f85325adfe3d73f08eee0eb18bbaf227605877f7e8da25e7b",
      ]
    `)
  })

  it('match for frames', () => {
    expect(alice.frames.map(hex)).toMatchInlineSnapshot(`
      [
        "b1d74125bce52cb3c300000000423e2d3c4f93660cd8b7d61056848a8f0b75c758533b84144c648ca4aafd54d86ee3254159281382c553205d26f8f8e5e9f67a20da1eb5f9f0790768e9ada3108734e3405f741146bb6b2f4989dd14adf6579e92b6c2dd07150b75b6f6f513cdf2d74c5aad05f734aafc0d26a03ec00b376b8a08d4e3bd493d4340962f1b72f8fccbc05dc81f4fba8083038c296f5201",
        "b1d74125bce52cb3c300000001ae80567c7386119ad38f9af14d6703037486b94572f307f91a376f638a785dac0095defd45883e62f2e6316b102867109e068ed0f29da175965656b9bf7b4d3aefea035773de045c14621c6b7437519d480a0427df98ed2cd6e1c82ce331c8292966666d01d61beafd9e4563ef50c8c60a5f2287c7d23738b75bdfb6576e138222ad9fb6d6abc088e95694ca75a8dd0b",
      ]
    `)
  })

  it('match for service messages with a key and a key request', () => {
    const [key] = alice.service
    expect(
      [key, bob.service[0]].map((sent) => hex(sent?.bytes ?? new Uint8Array())),
    ).toMatchInlineSnapshot(`
      [
        "b3ba1ccf80d3ff28ef5a3394c88f77406f69b92100081d7b4f3170be8b7b363a0dd74125bce52cb3c3000000000040400ed1408a6be04350ae801b9d231a78d6cc9bbbbc98abac5038ab7573f0d969a1a2624546eb82c8c40f59766af7542d2cedc83546a2b74effc7e9f0ebe6c8e10000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000",
        "b4ba1ccf80d3ff28ef5a3394c88f77406f69b92100081d7b4f3170be8b7b363a0dd74125bce52cb3c30000000100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000",
      ]
    `)
    expect(alice.service.map(({ bytes }) => digest(bytes))).toMatchInlineSnapshot(`
      [
        "173 c3e0e4e4e749542281dad852bb54eb202d1c616288e36a4939dcc3efc4954710 b3ba1ccf80d3ff28ef5a3394c88f7740..0000000000000000",
        "173 c3e0e4e4e749542281dad852bb54eb202d1c616288e36a4939dcc3efc4954710 b3ba1ccf80d3ff28ef5a3394c88f7740..0000000000000000",
        "173 c3e0e4e4e749542281dad852bb54eb202d1c616288e36a4939dcc3efc4954710 b3ba1ccf80d3ff28ef5a3394c88f7740..0000000000000000",
        "173 c3e0e4e4e749542281dad852bb54eb202d1c616288e36a4939dcc3efc4954710 b3ba1ccf80d3ff28ef5a3394c88f7740..0000000000000000",
        "173 c3e0e4e4e749542281dad852bb54eb202d1c616288e36a4939dcc3efc4954710 b3ba1ccf80d3ff28ef5a3394c88f7740..0000000000000000",
      ]
    `)
  })

  it('match for a certificate, and for an empty and a signed entry in the roster', async () => {
    const suite = fixedSuite('golden presence')
    const { id, key } = await identityFromSeed(suite, suite.random(32))
    const self = { id: peerIdText(id), connectionId: idOf(1), key } as Identity
    const tag = await roomTag(suite.hash, PLACE.network, PLACE.room)
    const sent: string[] = []
    const roster = new RosterPresence({ suite, ed25519, tag }, self, {
      isFirst: true,
      isMember: () => true,
      requestKey: async () => undefined,
      publish: (sealed) => sent.push(hex(sealed)),
      send: (payload) => sent.push(digest(payload)),
      received() {},
      dropped() {},
    })
    await roster.publish([1, {}])
    await roster.publish([2, { name: 'Ada' }])
    expect(sent).toMatchInlineSnapshot(`
      [
        "0c1cb7d286fd0c06d10a1f54b8f86436356f91ae8c90e35199148948b2af058880ddf136",
        "5294 76f34208f69f43f431b475553ca09242481355ccddec103bd2bb670e36c0d97b 4738f74090504ca20d33b04198fe81ff..00000a10191f232f",
        "0c1cb7d286fd0c0687184552270b1b16ac453982c17f3c1bd5f409b90864ab924d146195fdfb6e3439b5aeec135fe5c5d996917818f9044cbf78c310541f03281f8557fb15b8702940af133eb091027ff95bbc6f4f730a8ce35c03428061fc56c96a6f92637a56919f7b38043c391d",
      ]
    `)
  })

  it('a frame verifies and decrypts with Node’s crypto, as README.md describes', () => {
    const given = alice.service[0]?.bytes as Uint8Array
    const frame = alice.frames[1] as Uint8Array
    const tag = createHash('sha256')
      .update('waypost/1 broadcast room')
      .update(Uint8Array.of(0, 4))
      .update('demolobby')
    const length = Uint8Array.of(0, 64)
    expect([...given.subarray(45, 47)]).toEqual([...length])
    const chain = expand(given.subarray(47, 79), 'waypost/1 broadcast step', 32)
    const key = expand(chain, 'waypost/1 broadcast message', 44)
    const options = { authTagLength: 16 }
    const decipher = createDecipheriv(
      'chacha20-poly1305',
      key.subarray(0, 32),
      key.subarray(32),
      options,
    )
    const position = frame.subarray(1, 13)
    const aad = Buffer.concat([Uint8Array.of(0xb1), tag.digest(), idBytes(1), position])
    const x = Buffer.from(given.subarray(79, 111)).toString('base64url')
    const publicKey = createPublicKey({ key: { kty: 'OKP', crv: 'Ed25519', x }, format: 'jwk' })
    const signed = Buffer.concat([aad, frame.subarray(13, -64)])
    expect(verify(null, signed, publicKey, frame.subarray(-64))).toBe(true)
    decipher.setAAD(aad, { plaintextLength: 64 })
    decipher.setAuthTag(frame.subarray(-80, -64))
    const padded = Buffer.concat([decipher.update(frame.subarray(13, -80)), decipher.final()])
    expect(padded.toString('latin1')).toBe(`\0\x05hello${'\0'.repeat(57)}`)
    expect(frame.subarray(1, 9)).toEqual(given.subarray(33, 41))
    expect([...frame.subarray(9, 13)]).toEqual([0, 0, 0, 1])
  })
})
