// Tests that the cache of imported HMAC keys reduces the number of imports without changing any
// MAC.

import { createHmac } from 'node:crypto'
import { expect, it } from 'vitest'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { cachedHmacKeys, nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'

const MESSAGE = new TextEncoder().encode('message')
const KEYS = [new Uint8Array(), ...[1, 2, 3].map((fill) => new Uint8Array(32).fill(fill))]

/** Returns a wrapper around the platform’s WebCrypto that counts key imports. */
function counted() {
  const subtle = crypto.subtle as unknown as Subtle
  const count = { imports: 0 }
  const importKey: Subtle['importKey'] = (...asked) => {
    count.imports++
    return subtle.importKey(...asked)
  }

  return {
    count,
    subtle: Object.assign(Object.create(subtle) as Subtle, {
      importKey,
      sign: subtle.sign.bind(subtle),
    }),
  }
}

async function macsAreRight(hash: ReturnType<typeof nativeHash>): Promise<void> {
  for (const key of KEYS) {
    const expected = new Uint8Array(createHmac('sha256', key).update(MESSAGE).digest())
    expect(await hash.hmac(key, MESSAGE.subarray(0, 3), MESSAGE.subarray(3))).toEqual(expected)
  }
}

it.each([
  ['imports a key on every use if it is disabled', 0, 3 * KEYS.length],
  ['imports a key on every use if more keys alternate than it can hold', 2, 3 * KEYS.length],
  ['imports each key only once if it can hold all the keys', KEYS.length, KEYS.length],
])('the HMAC key cache %s', async (_, kept, imports) => {
  const { count, subtle } = counted()
  const hash = nativeHash(subtle, kept === 0 ? undefined : cachedHmacKeys(subtle, kept))

  for (let turn = 0; turn < 3; turn++) {
    await macsAreRight(hash)
  }

  expect(count.imports).toBe(imports)
})

it('the HMAC key cache treats a modified buffer as a different key', async () => {
  const { subtle } = counted()
  const hash = nativeHash(subtle, cachedHmacKeys(subtle, 4))
  const key = new Uint8Array(32).fill(7)
  const before = await hash.hmac(key, MESSAGE)
  key.fill(8)
  expect(await hash.hmac(key, MESSAGE)).not.toEqual(before)
})
