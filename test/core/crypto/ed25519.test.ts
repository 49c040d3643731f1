// Compares the JavaScript implementation of Ed25519 with WebCrypto's. Subscribers must agree on
// which messages are forged.

import { ED25519_TORSION_SUBGROUP, ed25519 } from '@noble/curves/ed25519.js'
import { bytesToNumberLE, numberToBytesLE } from '@noble/curves/utils.js'
import { sha512 } from '@noble/hashes/sha2.js'
import { expect, it } from 'vitest'
import { concat, utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { nativeEd25519 } from '../../../protocol/core/crypto/ed25519.ts'
import { pureEd25519 } from '../../../protocol/core/crypto/noble-classical.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'

const native = nativeEd25519(crypto.subtle as unknown as Subtle)
const { Point } = ed25519
const TEXT = utf8('Hello')

const verdicts = (publicKey: Uint8Array, signature: Uint8Array, signed: Uint8Array) =>
  Promise.all(
    [native, pureEd25519].map((each) =>
      each.verify(publicKey, signature, signed).catch(() => false),
    ),
  )

it('makes the same keys and signatures, and refuses every signature with a changed byte', async () => {
  const seed = new Uint8Array(32).fill(7)
  const [ours, theirs] = [await pureEd25519.signingKey(seed), await native.signingKey(seed)]
  const signature = await ours.sign(TEXT)
  expect([ours.publicKey, signature]).toEqual([theirs.publicKey, await theirs.sign(TEXT)])
  expect(await verdicts(ours.publicKey, signature, TEXT)).toEqual([true, true])
  expect(await verdicts(ours.publicKey, signature, utf8('Hallo'))).toEqual([false, false])

  for (const [at, byte] of signature.entries()) {
    expect(await verdicts(ours.publicKey, signature.with(at, byte ^ 1), TEXT)).toEqual([
      false,
      false,
    ])
  }

  const unreduced = numberToBytesLE(bytesToNumberLE(signature.subarray(32)) + Point.Fn.ORDER, 32)
  expect(
    await verdicts(ours.publicKey, concat([signature.subarray(0, 32), unreduced]), TEXT),
  ).toEqual([false, false])
})

it('agrees on the signatures of a publisher who adds a point of small order to its key', async () => {
  const secret = 12_345n
  const publicKey = Point.BASE.multiply(secret)
    .add(Point.fromHex(ED25519_TORSION_SUBGROUP[1] as string))
    .toBytes()
  const seen = new Set<string>()

  for (let nonce = 1n; nonce <= 40n; nonce++) {
    const r = Point.BASE.multiply(nonce).toBytes()
    const k = bytesToNumberLE(sha512(concat([r, publicKey, TEXT])))
    const signature = concat([r, numberToBytesLE(Point.Fn.create(nonce + k * secret), 32)])
    expect(ed25519.verify(signature, TEXT, publicKey), 'the equation with the cofactor').toBe(true)
    seen.add(`${await verdicts(publicKey, signature, TEXT)}`)
  }

  expect(seen).toEqual(new Set(['true,true', 'false,false']))
})
