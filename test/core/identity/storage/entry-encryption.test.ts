// Tests the encryption of stored entries. The documented layout is recomputed independently with
// Node’s crypto, and modified entries must fail to decrypt.

import { createDecipheriv, createHmac } from 'node:crypto'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { Subtle } from '../../../../protocol/core/crypto/subtle-crypto.ts'
import {
  decodeEntry,
  encodeEntry,
  entryEncryption,
} from '../../../../protocol/core/identity/storage/entry-encryption.ts'
import { cases } from '../../../support/cases.ts'
import { fixedSuite } from '../../crypto/golden.ts'

const keeping = { subtle: crypto.subtle as unknown as Subtle, suite: fixedSuite('storage') }
const KEY = Uint8Array.from({ length: 32 }, (_, i) => i)
const OTHER_KEY = new Uint8Array(32).fill(1)
const utf8 = (text: string) => new TextEncoder().encode(text)

/** Computes HKDF-Expand, which is a single HMAC for outputs of up to 32 bytes. */
const expanded = (label: string) =>
  createHmac('sha256', KEY).update(label).update(Uint8Array.of(1)).digest()
const hidden = (path: string) =>
  `1${createHmac('sha256', expanded('waypost/1 stored keys')).update(path).digest().subarray(0, 16).toString('base64url')}`

describe('the storage location of a key', () => {
  it('follows the documented layout', async () => {
    const { hidePath } = await entryEncryption(keeping, KEY)
    expect(await hidePath('outbox/carol/17')).toBe(
      `${hidden('outbox')}/${hidden('outbox/carol')}/00000000000000017`,
    )
    expect(await hidePath('outbox/')).toBe(`${hidden('outbox')}/`)
    expect(await hidePath('017')).toBe(hidden('017'))
    expect(await hidePath('')).toBe('')
  })

  it('differs between storage keys, and between encryption keys', async () => {
    const [one, other] = [
      await entryEncryption(keeping, KEY),
      await entryEncryption(keeping, OTHER_KEY),
    ]
    const key = fc
      .string({ unit: 'grapheme', minLength: 1, maxLength: 20 })
      .filter((text) => !text.endsWith('/'))
    await fc.assert(
      fc.property(key, key, async (a, b) => {
        expect((await one.hidePath(a)) === (await one.hidePath(b))).toBe(a === b)
        if (!/^[\d/]*$/.test(a)) {
          expect(await other.hidePath(a)).not.toBe(await one.hidePath(a))
        }
      }),
      { numRuns: cases(100) },
    )
  })

  it('preserves the order of numeric keys', async () => {
    const { hidePath } = await entryEncryption(keeping, KEY)
    await fc.assert(
      fc.property(fc.nat(), fc.nat(), async (a, b) => {
        expect((await hidePath(`log/${a}`)) < (await hidePath(`log/${b}`))).toBe(a < b)
      }),
      { numRuns: cases(100) },
    )
  })
})

describe('a stored entry', () => {
  it('follows the documented layout', async () => {
    const { hidePath, seal } = await entryEncryption(keeping, KEY)
    const place = await hidePath('a')
    const sealed = await seal(place, encodeEntry('a', utf8('value')))
    const cipher = createDecipheriv(
      'aes-256-gcm',
      expanded('waypost/1 stored values'),
      sealed.subarray(0, 12),
    )

    cipher.setAAD(utf8(place)).setAuthTag(sealed.subarray(-16))
    const entry = Buffer.concat([cipher.update(sealed.subarray(12, -16)), cipher.final()])
    expect(entry).toEqual(Buffer.from('\u0000\u0001avalue'))
    expect(decodeEntry(entry)).toEqual(['a', Buffer.from('value')])
  })

  it('decrypts only at its own location, with the right key, and if it is unmodified', async () => {
    const [one, other] = [
      await entryEncryption(keeping, KEY),
      await entryEncryption(keeping, OTHER_KEY),
    ]
    const place = await one.hidePath('a')
    const sealed = await one.seal(place, utf8('entry'))
    expect(await one.open(place, sealed)).toEqual(utf8('entry'))
    expect(await one.open(await one.hidePath('b'), sealed)).toBeUndefined()
    expect(await other.open(place, sealed)).toBeUndefined()
    expect(await one.seal(place, utf8('entry'))).not.toEqual(sealed)

    for (let at = 0; at < sealed.length; at++) {
      const changed = sealed.map((byte, i) => (i === at ? byte ^ 1 : byte))
      expect(await one.open(place, changed)).toBeUndefined()
      expect(await one.open(place, sealed.subarray(0, at))).toBeUndefined()
    }
  })
})
