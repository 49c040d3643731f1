// Tests the text form of peer ids. Each id has exactly one encoding, and invalid text throws.

import { createHash } from 'node:crypto'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { isPeerId, PEER_ID_BYTES, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'

const ids = fc.uint8Array({ minLength: PEER_ID_BYTES, maxLength: PEER_ID_BYTES })

describe('a peer id', () => {
  it('has the same text form as a SHA-256 multihash in IPFS tools', () => {
    // The multibase prefix b, then the lowercase base32 (RFC 4648) of 0x12 0x20 and the hash of an
    // empty input.
    const id = new Uint8Array(createHash('sha256').digest())
    expect(peerIdText(id)).toBe('bciqohmgeikmpyhautl57jsezn64sij5oihsgjg4tjssjlgi3pbjlqvi')
  })

  it('decodes to the same bytes', async () => {
    await fc.assert(
      fc.property(ids, (id) => {
        const text = peerIdText(id)
        expect(isPeerId(text)).toBe(true)
        expect(parsePeerId(text)).toEqual(id)
      }),
    )
  })

  it('turns into a different id, or becomes invalid, if one character changes', () => {
    const text = peerIdText(new Uint8Array(PEER_ID_BYTES).fill(7))
    for (let at = 0; at < text.length; at++) {
      const other = text.slice(0, at) + (text[at] === 'c' ? 'd' : 'c') + text.slice(at + 1)
      if (isPeerId(other)) {
        expect(peerIdText(parsePeerId(other))).toBe(other)
      }
    }
  })

  it('has exactly 32 bytes', () => {
    for (const length of [0, 31, 33]) {
      expect(() => peerIdText(new Uint8Array(length))).toThrow(RangeError)
    }
  })

  const good = peerIdText(new Uint8Array(PEER_ID_BYTES).fill(0xa5))

  it.each<[string, string]>([
    ['empty text', ''],
    ['one character too few', good.slice(0, -1)],
    ['one character too many', `${good}a`],
    ['upper case', good.toUpperCase()],
    ['another base', `z${good.slice(1)}`],
    ['a character outside the base32 alphabet', `${good.slice(0, 20)}1${good.slice(21)}`],
    ['a space', ` ${good.slice(1)}`],
    ['another hash function', `b${'a'.repeat(good.length - 1)}`],
    ['left-over bits that are not zero', good.slice(0, -1) + nextLetter(good.at(-1) as string)],
  ])('is invalid (%s)', (_, text) => {
    expect(isPeerId(text)).toBe(false)
    expect(() => parsePeerId(text)).toThrow(RangeError)
  })

  it('must be a string', () => {
    expect(() => parsePeerId(7 as never)).toThrow(TypeError)
    expect(isPeerId(undefined as never)).toBe(false)
  })
})

function nextLetter(letter: string): string {
  const alphabet = 'abcdefghijklmnopqrstuvwxyz234567'
  return alphabet[alphabet.indexOf(letter) + 1] as string
}
