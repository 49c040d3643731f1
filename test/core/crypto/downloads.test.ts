// Tests when a suite downloads the algorithms that the platform lacks, and what a failure does.

import { expect, it } from 'vitest'
import { chooseSuite } from '../../../protocol/core/crypto/suite-selector.ts'
import { platformWith, random, suiteOf } from './suites.ts'

const CONTEXT = random(8)
const MESSAGE = random(100)
const NONCE = random(12)
const OFFLINE = new Error('offline')

/** Returns the suite of a browser that has both curves and nothing newer, and is offline. */
async function openOfflineSuite() {
  const network = { isOnline: false, downloads: 0 }
  const suite = await chooseSuite({
    subtle: platformWith({}),
    random,
    supports: (_, algorithm) => algorithm === 'Ed25519' || algorithm === 'X25519',
    load(download) {
      network.downloads++
      return network.isOnline ? download() : Promise.reject(OFFLINE)
    },
  })

  return { suite, network }
}

it('downloads nothing for an ephemeral identity and AES-GCM', async () => {
  const { suite, network } = await openOfflineSuite()

  const key = await suite.signatures.signingKey(random(32), 'ephemeral')
  const signature = await key.sign(CONTEXT, MESSAGE)
  expect(await suite.signatures.verify(key.publicKey, CONTEXT, MESSAGE, signature)).toBe(true)

  const cipher = await suite.gcm.key(random(32))
  const sealed = await cipher.seal(NONCE, CONTEXT, MESSAGE)
  expect(await cipher.open(NONCE, CONTEXT, sealed)).toEqual(MESSAGE)

  expect(network.downloads).toBe(0)
})

it('downloads X-Wing again after a failure, and keeps a seed that the caller erases', async () => {
  const { suite, network } = await openOfflineSuite()
  const seed = random(32)
  const { publicKey } = await (await suiteOf('pure')).kem.keyPair(seed)
  await expect(suite.kem.encapsulate(publicKey)).rejects.toBe(OFFLINE)

  network.isOnline = true
  const making = suite.kem.keyPair(seed)
  seed.fill(0)

  expect((await making).publicKey).toEqual(publicKey)
  expect(suite.kem.load).toBeUndefined()
})

it('reports a failed download instead of an invalid signature, and tries again', async () => {
  const { suite, network } = await openOfflineSuite()
  const key = await (await suiteOf('native')).signatures.signingKey(random(32))
  const signature = await key.sign(CONTEXT, MESSAGE)
  const verify = () => suite.signatures.verify(key.publicKey, CONTEXT, MESSAGE, signature)

  await expect(verify()).rejects.toBe(OFFLINE)
  await expect(suite.aead.key(random(32))).rejects.toBe(OFFLINE)

  network.isOnline = true
  await suite.preload?.()
  network.isOnline = false

  expect(await verify()).toBe(true)
})

it('encrypts with the right key if the caller erases it during the download', async () => {
  const { suite, network } = await openOfflineSuite()
  const bytes = random(32)
  const nativeKey = await (await suiteOf('native')).aead.key(bytes)

  network.isOnline = true
  const importing = suite.aead.key(bytes)
  bytes.fill(0)

  const sealed = await (await importing).seal(NONCE, CONTEXT, MESSAGE)
  expect(await nativeKey.open(NONCE, CONTEXT, sealed)).toEqual(MESSAGE)
})
