// Tests HPKE against the key schedule of RFC 9180, written out here with Node's own HMAC and
// cipher.

import { createCipheriv, createHmac } from 'node:crypto'
import { expect, it } from 'vitest'
import { concat, utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { equalMacs } from '../../../protocol/core/crypto/equal-macs.ts'
import { type MessageContext, open, seal } from '../../../protocol/core/crypto/hpke.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { random, suiteOf } from './suites.ts'

const suite = await suiteOf('native')
const pair = await suite.kem.keyPair(random(32))
const [info, aad, text, NONE] = [utf8('info'), utf8('aad'), utf8('hello'), new Uint8Array()]
const psk = { id: utf8('id'), key: random(32) }

function referenceCiphertext(
  sharedSecret: Uint8Array,
  { info, aad = NONE, psk }: MessageContext,
): Uint8Array {
  const hmac = (key: Uint8Array, ...parts: Uint8Array[]) =>
    createHmac('sha256', key).update(concat(parts)).digest()
  const labeled = (label: string) =>
    Buffer.from(`HPKE-v1HPKE\x64\x7a\x00\x01\x00\x03${label}`, 'latin1')
  const hashes = [
    hmac(NONE, labeled('psk_id_hash'), psk?.id ?? NONE),
    hmac(NONE, labeled('info_hash'), info),
  ]
  const context = concat([Uint8Array.of(psk ? 1 : 0), ...hashes])
  const secret = hmac(sharedSecret, labeled('secret'), psk?.key ?? NONE)
  const expand = (label: string, length: number) =>
    hmac(secret, Uint8Array.of(0, length), labeled(label), context, Uint8Array.of(1)).subarray(
      0,
      length,
    )

  const cipher = createCipheriv('chacha20-poly1305', expand('key', 32), expand('base_nonce', 12), {
    authTagLength: 16,
  })
  cipher.setAAD(aad, { plaintextLength: text.length })

  return concat([cipher.update(text), cipher.final(), cipher.getAuthTag()])
}

it.each<[string, MessageContext]>([
  ['base mode', { info }],
  ['PSK mode with associated data', { info, aad, psk }],
])('follows RFC 9180 in %s', async (_, how) => {
  const sealed = (await seal(suite, pair.publicKey, text, how)) as Uint8Array
  const sharedSecret = (await pair.decapsulate(
    sealed.subarray(0, SIZES.kemCiphertext),
  )) as Uint8Array
  expect(sealed.subarray(SIZES.kemCiphertext)).toEqual(referenceCiphertext(sharedSecret, how))
  expect(await open(suite, pair, sealed, how)).toEqual(text)

  for (const change of [{ info: NONE }, { aad: info }, { psk: { ...psk, key: random(32) } }]) {
    expect(await open(suite, pair, sealed, { ...how, ...change })).toBeUndefined()
  }
})

it('returns undefined for an invalid public key or encapsulated key', async () => {
  expect(await seal(suite, new Uint8Array(SIZES.kemPublicKey), text, { info })).toBeUndefined()
  expect(
    await open(suite, pair, new Uint8Array(SIZES.kemCiphertext + 32), { info }),
  ).toBeUndefined()
})

it('MACs are equal only if they have the same length and the same bytes', () => {
  const mac = Uint8Array.of(1, 2, 0)
  const others = [[1, 2, 0], [0, 2, 0], [1, 3, 0], [1, 2, 1], [1, 2], [1, 2, 0, 0], []]
  expect(others.filter((other) => equalMacs(mac, Uint8Array.from(other)))).toEqual([[1, 2, 0]])
})
