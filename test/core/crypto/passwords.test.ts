// Compares the keys that come from a password with Node's own PBKDF2.

import { pbkdf2Sync } from 'node:crypto'
import { expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { isUnguessable, passphraseKey } from '../../../protocol/core/crypto/passphrase-key.ts'
import { roomPasswordKey } from '../../../protocol/core/crypto/room-password.ts'
import { isErased } from './erasure.ts'
import { oneRoundKey, oneRoundPlatform } from './one-round.ts'
import { platformWith } from './suites.ts'

it('derives the same key from both Unicode encodings of a passphrase, and erases its copy of the passphrase', async () => {
  const copies: Uint8Array[] = []
  const importKey = (
    _format: 'raw',
    secret: Uint8Array<ArrayBuffer>,
    name: string,
    isExtractable: boolean,
    uses: KeyUsage[],
  ) => {
    copies.push(secret)
    return crypto.subtle.importKey('raw', secret, name, isExtractable, uses)
  }

  const expected = new Uint8Array(pbkdf2Sync('caf\u00e9 fi', 'salt', 3, 32, 'sha256'))
  for (const passphrase of ['caf\u00e9 fi', 'cafe\u0301 \ufb01']) {
    expect(await passphraseKey(platformWith({ importKey }), passphrase, utf8('salt'), 3)).toEqual(
      expected,
    )
  }

  expect(copies.map(isErased)).toEqual([true, true])
})

it("salts a room's password with the network and the room", async () => {
  const key = await roomPasswordKey(oneRoundPlatform, 'secret', 'demo', 'lobby')
  expect(key).toEqual(oneRoundKey('secret', 'waypost/1 room password["demo","lobby"]'))
})

it('takes only a whole random UUID to be unguessable', () => {
  const uuid = crypto.randomUUID()
  const guessable = ['correct horse', `${uuid} 1234`, `1234${uuid}`, uuid.replaceAll(/\w/g, '0')]

  expect([uuid, `#${uuid}`].every(isUnguessable)).toBe(true)
  expect(guessable.filter(isUnguessable)).toEqual([])
})

it('derives the key of an unguessable password in one round, and stretches any other', async () => {
  const uuid = crypto.randomUUID()
  const salt = utf8('salt')
  expect(await passphraseKey(platformWith({}), uuid, salt)).toEqual(oneRoundKey(uuid, 'salt'))

  // This platform fails unless it is asked for 600,000 rounds.
  const guessable = uuid.slice(0, 8)
  const key = await passphraseKey(oneRoundPlatform, guessable, salt)
  expect(key).toEqual(oneRoundKey(guessable, 'salt'))
})
