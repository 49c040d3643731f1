// Checks the golden bytes of the room key's schedule, frames and messages, using fixed randomness.
// Changing them changes the protocol, and its model in proofs/.

import { createDecipheriv, createHash, createHmac } from 'node:crypto'
import { expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import * as t from '../../../protocol/core/base/codec.ts'
import { type ChainSeed, KeyChain } from '../../../protocol/core/room/key/chain.ts'
import { passwordProof } from '../../../protocol/core/room/key/crypto/schedule.ts'
import { CURRENT, KEY_MESSAGE } from '../../../protocol/core/room/key/messages.ts'
import { hex } from '../crypto/golden.ts'
import { party, SEEN, TAG } from './parties.ts'

const passwordKey = new Uint8Array(32).fill(9)
const secret = new Uint8Array(32).fill(5)
const [ada, bob, cy] = await Promise.all([party(1, { passwordKey }), party(2), party(3)])
const founders = [ada.hash, bob.hash].sort()

const chain = KeyChain.found(TAG, secret, founders)
const firstKey = chain.newest
chain.admit(cy.hash)

const content = { kind: 'reliable', stream: 1, counter: 2, plaintext: utf8('hello') } as const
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

  const header = message.subarray(0, 44)
  const ciphertext = message.subarray(44, -80)
  const cipherKey = mac(advanced, 'frames', keyId, passwordKey)
  const decipher = createDecipheriv('chacha20-poly1305', cipherKey, header.subarray(32))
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
  }).toMatchInlineSnapshot()
})

it('has the golden frames', async () => {
  const record = { keyId: firstKey.id, presenceId: chain.presence.id, seen: SEEN }

  expect(hex(message)).toMatchInlineSnapshot()
  expect(hex(presence)).toMatchInlineSnapshot()
  expect(hex(await ada.cipher.signRecord(record))).toMatchInlineSnapshot()
})

it('has the golden request and grant', () => {
  const wanted = CURRENT
  const seed = chain.seedFor(cy.hash, chain.newest.id) as ChainSeed
  const request = { kind: 'request', wanted, asker: cy.hash, expectedList: undefined } as const
  const grant = { kind: 'grant', wanted, ...seed, olderPresence: [] } as const

  expect(hex(t.encode(KEY_MESSAGE, request))).toMatchInlineSnapshot()
  expect(hex(t.encode(KEY_MESSAGE, grant))).toMatchInlineSnapshot()
})
