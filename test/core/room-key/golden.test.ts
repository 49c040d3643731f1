// Checks the golden bytes of the room key's schedule, frames and messages, using fixed randomness.
// Changing them changes the protocol, and its model in proofs/.

import { createDecipheriv, createHash, createHmac } from 'node:crypto'
import { expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import * as t from '../../../protocol/core/base/codec.ts'
import { type ChainSeed, KeyChain } from '../../../protocol/core/room/key/chain.ts'
import { passwordProof } from '../../../protocol/core/room/key/crypto/password-proofs.ts'
import { CURRENT, KEY_MESSAGE } from '../../../protocol/core/room/key/messages.ts'
import { hex } from '../crypto/golden.ts'
import { party, SEEN, TAG } from './parties.ts'

const passwordKey = new Uint8Array(32).fill(9)
const secret = new Uint8Array(32).fill(5)
const [ada, bob, cy] = await Promise.all([party(1, { passwordKey }), party(2), party(3)])
const founders = [ada.hash, bob.hash].sort()

const chain = KeyChain.create(TAG, secret, founders)
const firstKey = chain.newest
chain.admit(cy.hash)

const content = {
  kind: 'reliable',
  priorityIndex: 1,
  counter: 2,
  plaintext: utf8('hello'),
} as const
const message = await ada.cipher.seal(chain.newest, content, SEEN)
const presence = await ada.cipher.seal(chain.presence, { ...content, kind: 'presence' }, SEEN)

type Part = Uint8Array | string
const bytesOf = (label: string, parts: Part[]) =>
  Buffer.concat([`waypost/1 room ${label}\0`, ...parts].map((part) => Buffer.from(part)))
const hash = (label: string, ...parts: Part[]) =>
  createHash('sha256').update(bytesOf(label, parts)).digest()
const mac = (key: Uint8Array, label: string, ...parts: Part[]) =>
  createHmac('sha256', key).update(bytesOf(label, parts)).digest()
const idOf = (digest: Buffer) => digest.subarray(0, 16).toString('base64url')

it("follows the README's formulas, computed with Node's own cryptography", () => {
  const tag = hash('tag', '["demo","lobby"]')
  expect(idOf(hash('member', ada.peer, ada.session, ada.credentials))).toBe(ada.hash)

  const presenceId = idOf(mac(mac(secret, 'presence'), 'presence id'))
  const list = hash('holder list', ...founders).toString('base64url')
  const holders = hash('added holder', hash('epoch', tag, presenceId, list), cy.hash)
  const advanced = mac(secret, 'join', holders)
  const keyId = idOf(mac(advanced, 'key id', holders))
  expect(keyId).toBe(chain.newest.id)

  const header = message.subarray(0, 46)
  const ciphertext = message.subarray(46, -80)
  const cipherKey = mac(advanced, 'frames', keyId, passwordKey)
  const decipher = createDecipheriv('chacha20-poly1305', cipherKey, header.subarray(34))
  decipher.setAAD(Buffer.concat([tag, utf8(ada.hash), header]), { plaintextLength: 64 })
  decipher.setAuthTag(message.subarray(-80, -64))
  const padded = Buffer.concat([decipher.update(ciphertext), decipher.final()])
  expect(padded.subarray(0, 7).toString()).toBe('\0\x05hello')
})

it('has the golden member hash, password proof and key ids', () => {
  expect({
    tag: hex(TAG),
    credentials: hex(ada.credentials),
    member: ada.hash,
    proof: hex(passwordProof(passwordKey, ada)),
    presenceKey: chain.presence.id,
    firstKey: firstKey.id,
    advancedKey: chain.newest.id,
  }).toMatchInlineSnapshot(`
    {
      "advancedKey": "dfPkldUhhFNsggFFb9kCFg",
      "credentials": "014e396ca265b18308647bcb90c9486b8fd2c425173c9883c933d9f4fee5adcbbae09352b70b099c9d942829e09b400fccc28b25c05d71a2d62aad446a255918f0d6d5c8c58f16141e62fe50b5899add10",
      "firstKey": "6f8HxLCGVqvpMszhHAzqTw",
      "member": "aPF4GQ7am7xHUfU4W5e04w",
      "presenceKey": "uE6Jc0l3_o1AvnREwFZ9Tg",
      "proof": "d6db21fc2756179937deff032967d36af9eb0e3bc07004d2709a015380fc79e1",
      "tag": "0f93664505316083188a3a13a99bbf6b25810dd6832eceac7f2147253d2bfbe8",
    }
  `)
})

it('has the golden frames', async () => {
  const record = { keyId: firstKey.id, presenceId: chain.presence.id, seen: SEEN }

  expect(hex(message)).toMatchInlineSnapshot(
    `"b575f3e495d52184536c8201456fd902160100000000000200000000000700000009d9766f893a6c6f0fdf903a9675677bf69ee64cc17d24ecebcf59f2e929788384caa8efd0592a789dc8b3b507d5d37a682f97fe3400a4f5218905c1cb24cff4f10ee7c01139e480aa396dd4af1b9b52adcf96cbffba94e45fdc54fe738b93081e2aca8d506d9cb30d30852eeb990afb40d53adf8094327dde1ab99bef0c341933d405864875044b396ef7c9e10236819da800adfd1ee4dd4817a9e70c"`,
  )
  expect(hex(presence)).toMatchInlineSnapshot(
    `"b7b84e89734977fe8d40be7444c0567d4e01000000000002000000000007000000091e425ef6e74fba992727861bf2cb3043e4b3b3bb11d91ead36944ac4391c1785eab5a8425488f57751ba54044c4cbaf33f7607791b79c3d6deec5e360b56cc3a4f2b49fc3ee594a5d91299294f96f0bd70ec27817ea51fbe0798c56e6cb7d39f04"`,
  )
  expect(hex(await ada.cipher.signRecord(record))).toMatchInlineSnapshot(
    `"b8e9ff07c4b08656abe932cce11c0cea4f0000000000000000000000000700000009000000000000000000000000b84e89734977fe8d40be7444c0567d4e7884e882e8f013409bd2017713d0f8510fdbdb458b1c504f1a2eecb08b23ab642b599fa40b5af6f41ecbb023fe345f060e5b95965b6cc18178aa1f6b0800820c"`,
  )
})

it('has the golden request and grant', () => {
  const wanted = CURRENT
  const seed = chain.seedFor(cy.hash, chain.newest.id) as ChainSeed
  const request = { kind: 'request', wanted, asker: cy.hash, foundersHash: undefined } as const
  const grant = { kind: 'grant', wanted, ...seed, olderPresenceSecrets: [] } as const

  expect(hex(t.encode(KEY_MESSAGE, request))).toMatchInlineSnapshot(
    `"0000000000000000000000000000000000204213c25c2e0e973611078ee86c60be"`,
  )
  expect(hex(t.encode(KEY_MESSAGE, grant))).toMatchInlineSnapshot(
    `"01000000000000000000000000000000000002f805330e5c45394c5fdc37040e39ae1768f178190eda9bbc4751f5385b97b4e30001204213c25c2e0e973611078ee86c60be0001283a536b3c2ee4c3e05c7d3f0d9448af361608d413c39225e1c02a2792fbd21f6583e19834b725a0d17ae5bf32380b33bef8b7c0ffabb5d753bf8ba46799ca73"`,
  )
})
