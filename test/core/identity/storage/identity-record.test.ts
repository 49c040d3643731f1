// Tests the identity record that a device stores, and its backup. Both must decrypt only with the
// right key or passphrase, and only if no byte has changed.

import { createDecipheriv, createHash, pbkdf2Sync } from 'node:crypto'
import { describe, expect, it, vi } from 'vitest'
import { concat, utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import {
  PASSPHRASE_ROUNDS,
  passphraseKey,
} from '../../../../protocol/core/crypto/passphrase-key.ts'
import type { Subtle } from '../../../../protocol/core/crypto/subtle-crypto.ts'
import { makeBackup, openBackup } from '../../../../protocol/core/identity/storage/backup.ts'
import {
  type IdentityMetadata,
  newSecrets,
  openSecrets,
  sealedSecretsLength,
  sealSecrets,
} from '../../../../protocol/core/identity/storage/identity-record.ts'
import {
  lockBox,
  PASSPHRASE_ROUNDS_MAX,
  type StorageCrypto,
  unlockBox,
} from '../../../../protocol/core/identity/storage/passphrase-encryption.ts'
import { fixedSuite } from '../../crypto/golden.ts'

const subtle = crypto.subtle as unknown as Subtle
const keepingOf = (name: string): StorageCrypto => ({ subtle, suite: fixedSuite(name) })

/**
 * A real key derivation takes a large part of a second. This one runs a single round, and adds the
 * number of rounds to the salt, so that the key still depends on it.
 */
function withFastDerivation(keeping: StorageCrypto): StorageCrypto {
  const deriveBits = (algorithm: Pbkdf2Params, key: CryptoKey, bits: number) => {
    const salt = concat([algorithm.salt as Uint8Array, utf8(String(algorithm.iterations))])
    return crypto.subtle.deriveBits({ ...algorithm, salt, iterations: 1 }, key, bits)
  }
  const fastSubtle = new Proxy(crypto.subtle, {
    get: (real, name) => (name === 'deriveBits' ? deriveBits : Reflect.get(real, name).bind(real)),
  })

  return { ...keeping, subtle: fastSubtle as unknown as Subtle }
}

const ROOT = Uint8Array.from({ length: 32 }, (_, i) => i)

const deviceKey = () =>
  subtle.importKey('raw', new Uint8Array(32).fill(7), { name: 'AES-GCM' }, false, [
    'encrypt',
    'decrypt',
  ])

function flipped(bytes: Uint8Array, at: number): Uint8Array {
  const copy = bytes.slice()
  copy[at] = (copy[at] as number) ^ 1
  return copy
}

describe('a passphrase', () => {
  it('gives the same key as PBKDF2 in Node', async () => {
    const salt = new Uint8Array(16).fill(1)
    const elsewhere = pbkdf2Sync('correct horse', salt, 1_000, 32, 'sha256')
    expect(await passphraseKey(subtle, 'correct horse', salt, 1_000)).toEqual(
      new Uint8Array(elsewhere),
    )
  })

  it('gives the same key in every Unicode normalization form', async () => {
    const salt = new Uint8Array(16)
    const key = await passphraseKey(subtle, 'caf\u00e9', salt, 10)
    expect(await passphraseKey(subtle, 'cafe\u0301', salt, 10)).toEqual(key)
    expect(await passphraseKey(subtle, 'cafe', salt, 10)).not.toEqual(key)
  })
})

describe('a locked box', () => {
  const keeping = keepingOf('box')
  const about = utf8('about')
  const secret = utf8('secret')

  it('opens only with the passphrase and the context that it was locked with', async () => {
    const box = await lockBox(keeping, 'open', about, secret, 10)
    expect(await unlockBox(keeping, 'open', about, box)).toEqual(secret)
    expect(await unlockBox(keeping, 'opem', about, box)).toBeUndefined()
    expect(await unlockBox(keeping, 'open', utf8('others'), box)).toBeUndefined()
  })

  it('does not open if it was changed or truncated', async () => {
    const box = await lockBox(keeping, 'open', about, secret, 10)

    // Skips the two high bytes of the round count. Changing them would only add thousands or
    // millions of rounds.
    for (let at = 2; at < box.length; at++) {
      expect(
        await unlockBox(keeping, 'open', about, flipped(box, at)),
        `byte ${at}`,
      ).toBeUndefined()
    }

    for (let length = 0; length < box.length; length++) {
      expect(await unlockBox(keeping, 'open', about, box.subarray(0, length))).toBeUndefined()
    }
  })

  it('refuses a round count of zero or above the maximum, without deriving a key', async () => {
    const box = await lockBox(keeping, 'open', about, secret, 10)
    const view = new DataView(box.buffer, box.byteOffset)

    for (const rounds of [0, PASSPHRASE_ROUNDS_MAX + 1, 0xffff_ffff]) {
      view.setUint32(0, rounds)
      using derive = vi.spyOn(crypto.subtle, 'deriveBits')
      expect(await unlockBox(keeping, 'open', about, box)).toBeUndefined()
      expect(derive).not.toHaveBeenCalled()
    }
  })
})

const GOLDEN =
  'waypost-backup-1-AAknwEe-vWflXR7pA1elziKycDHlWFVk7WkCpphpFbAQo20qfZgxP-A5PrxbIzqX_Y1aErPjpnCrg-JVJRvBMv4-Tndx28bV'

describe('a backup', () => {
  const keeping = withFastDerivation(keepingOf('backup'))

  it('matches the golden text for a fixed seed, passphrase and salt', async () => {
    expect(await makeBackup(keepingOf('golden'), ROOT, 'correct horse')).toBe(GOLDEN)
  })

  it('restores the seed from the golden text', async () => {
    expect(await openBackup(keepingOf('golden'), GOLDEN, 'correct horse')).toEqual(ROOT)
  })

  it('can be decrypted with Node’s crypto by following the documentation', () => {
    const bytes = Buffer.from(GOLDEN.slice('waypost-backup-1-'.length), 'base64url')
    const label = Buffer.from('waypost/1 identity backup')
    const box = bytes.subarray(0, 68)
    expect(bytes.subarray(68)).toEqual(
      createHash('sha256').update(label).update(box).digest().subarray(0, 4),
    )
    const key = pbkdf2Sync('correct horse', box.subarray(4, 20), box.readUInt32BE(0), 32, 'sha256')
    const opening = createDecipheriv('chacha20-poly1305', key, Buffer.alloc(12), {
      authTagLength: 16,
    })
    opening.setAAD(label, { plaintextLength: 32 })
    opening.setAuthTag(box.subarray(52))
    expect(
      new Uint8Array(Buffer.concat([opening.update(box.subarray(20, 52)), opening.final()])),
    ).toEqual(ROOT)
  })

  it('records the number of key derivation rounds', async () => {
    const text = await makeBackup(keeping, ROOT, 'p')
    const bytes = Buffer.from(text.replace('waypost-backup-1-', ''), 'base64url')
    expect(bytes.readUInt32BE(0)).toBe(PASSPHRASE_ROUNDS)
  })

  it('restores the seed, even if an email program has wrapped the backup’s lines', async () => {
    const text = await makeBackup(keeping, ROOT, 'correct horse')
    expect(await openBackup(keeping, text, 'correct horse')).toEqual(ROOT)
    const wrapped = ` ${text.match(/.{1,40}/g)?.join('\r\n')}\n`
    expect(await openBackup(keeping, wrapped, 'correct horse')).toEqual(ROOT)
  })

  it('fails with distinct results for a wrong passphrase, damaged text and a newer format version', async () => {
    const text = await makeBackup(keeping, ROOT, 'correct horse')
    expect(await openBackup(keeping, text, 'Correct horse')).toBe('wrong-passphrase')
    expect(await openBackup(keeping, text.replace('-1-', '-2-'), 'correct horse')).toBe('newer')
    const damaged = [
      '',
      'hello',
      'waypost-backup-1-',
      text.slice(1),
      text.slice(0, -1),
      `${text}A`,
      text.toUpperCase(),
      text.slice(0, 30) + text.slice(31),
    ]

    for (const each of damaged) {
      expect(await openBackup(keeping, each, 'correct horse'), each).toBe('damaged')
    }

    for (let at = 17; at < text.length; at++) {
      const other = text.slice(0, at) + (text[at] === 'A' ? 'B' : 'A') + text.slice(at + 1)
      expect(await openBackup(keeping, other, 'correct horse'), other).toBe('damaged')
    }
  })

  it('is different every time, even for the same seed', async () => {
    expect(await makeBackup(keeping, ROOT, 'p')).not.toBe(await makeBackup(keeping, ROOT, 'p'))
  })
})

describe('an identity record', () => {
  const keeping = withFastDerivation(keepingOf('kept'))
  const about: IdentityMetadata = { name: 'alice', id: new Uint8Array(32).fill(3), locked: false }
  const locked: IdentityMetadata = { ...about, locked: true }

  it('can be decrypted only with the device key', async () => {
    const secrets = newSecrets(keeping.suite.random, ROOT)
    const key = await deviceKey()
    const sealed = await sealSecrets(keeping, key, about, secrets, undefined)
    expect(sealed.length).toBe(sealedSecretsLength(false))
    expect(await openSecrets(keeping, key, about, sealed, undefined)).toEqual({
      ...secrets,
      root: ROOT,
    })
    const other = await subtle.importKey('raw', ROOT, { name: 'AES-GCM' }, false, ['decrypt'])
    expect(await openSecrets(keeping, other, about, sealed, undefined)).toBe('damaged')
  })

  it('also needs the passphrase if it is locked', async () => {
    const secrets = newSecrets(keeping.suite.random)
    const key = await deviceKey()
    const sealed = await sealSecrets(keeping, key, locked, secrets, 'open')
    expect(sealed.length).toBe(sealedSecretsLength(true))
    expect(await openSecrets(keeping, key, locked, sealed, undefined)).toBe('locked')
    expect(await openSecrets(keeping, key, locked, sealed, 'opem')).toBe('wrong-passphrase')
    expect(await openSecrets(keeping, key, locked, sealed, 'open')).toEqual(secrets)
  })

  it('refuses a passphrase if it is not locked', async () => {
    const key = await deviceKey()
    const sealed = await sealSecrets(
      keeping,
      key,
      about,
      newSecrets(keeping.suite.random),
      undefined,
    )

    expect(await openSecrets(keeping, key, about, sealed, 'open')).toBe('wrong-passphrase')
  })

  it('does not open with another name or id, or if any bit changed', async () => {
    const key = await deviceKey()
    const sealed = await sealSecrets(
      keeping,
      key,
      about,
      newSecrets(keeping.suite.random),
      undefined,
    )

    const others: readonly IdentityMetadata[] = [
      { ...about, name: 'bob' },
      { ...about, id: new Uint8Array(32) },
      { ...about, locked: true },
    ]

    for (const other of others) {
      expect(await openSecrets(keeping, key, other, sealed, undefined)).toBe('damaged')
    }

    for (let at = 0; at < sealed.length; at++) {
      expect(await openSecrets(keeping, key, about, flipped(sealed, at), undefined)).toBe('damaged')
    }

    expect(await openSecrets(keeping, key, about, sealed.subarray(1), undefined)).toBe('damaged')
  })
})
