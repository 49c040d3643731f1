// Compares the synchronous SHA-256 and HMAC with those of Node.

import { createHash, createHmac } from 'node:crypto'
import { expect, it } from 'vitest'
import { hmacSha256, sha256 } from '../../../protocol/core/crypto/sync-sha256.ts'

const bytesOf = (length: number) => Uint8Array.from({ length }, (_, at) => 167 * at + length)
const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex')

/** These cover every position of the padding in the first four blocks. */
const LENGTHS = [...Array(257).keys(), 70_000]

it('hashes messages of every length as Node does', () => {
  for (const message of LENGTHS.map(bytesOf)) {
    expect(hex(sha256(message))).toBe(createHash('sha256').update(message).digest('hex'))
  }
})

it.each([0, 32, 64, 65, 200])('authenticates with a key of %i bytes as Node does', (keyLength) => {
  const key = bytesOf(keyLength)

  for (const message of LENGTHS.map(bytesOf)) {
    const expected = createHmac('sha256', bytesOf(keyLength)).update(message).digest('hex')
    expect(hex(hmacSha256(key, message))).toBe(expected)
  }
})
