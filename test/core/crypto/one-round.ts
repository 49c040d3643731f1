// Makes key derivation from passwords fast enough for unit tests, while still checking how many
// rounds the code asks for.

import { pbkdf2Sync } from 'node:crypto'
import { expect } from 'vitest'
import { platformWith } from './suites.ts'

export const oneRoundPlatform = platformWith({
  deriveBits(how: Pbkdf2Params, key: CryptoKey, bits: number) {
    expect(how.iterations).toBe(600_000)
    return crypto.subtle.deriveBits({ ...how, iterations: 1 }, key, bits)
  },
})

export const oneRoundKey = (password: string, salt: string) =>
  new Uint8Array(pbkdf2Sync(password, salt, 1, 32, 'sha256'))
