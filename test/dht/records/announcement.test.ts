// Tests the encoding of a peer's announcement, the limits of each field, and the handling of
// unknown fields.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import {
  type Announcement,
  encodeAnnouncement,
  tryDecodeAnnouncement,
} from '../../../protocol/dht/records/announcement.ts'

const FULL: Announcement = {
  addresses: ['wss://edge.example/v1', 'waypost:peer'],
  capabilities: ['relay', 'mesh/1'],
  rooms: ['lobby', 'Zimmer 7'],
  mailbox: true,
  region: 'weur',
  node: { era: 2_976, proofOfWork: Uint8Array.of(0, 1, 2, 255) },
}
const decodeFields = (fields: object) => tryDecodeAnnouncement(utf8(JSON.stringify(fields)))
const PLAIN = { addresses: [], capabilities: [], rooms: [], mailbox: false, region: '' }

describe('announcement', () => {
  it('encodes to the expected JSON', () => {
    expect(new TextDecoder().decode(encodeAnnouncement(FULL))).toBe(
      '{"addresses":["wss://edge.example/v1","waypost:peer"],"capabilities":["relay","mesh/1"],"rooms":["lobby","Zimmer 7"],"mailbox":true,"region":"weur","node":{"era":2976,"proofOfWork":"AAEC_w"}}',
    )
  })

  it('survives a round trip', async () => {
    const letters = (pattern: RegExp) => fc.array(fc.stringMatching(pattern), { maxLength: 4 })
    const announcements = fc.record(
      {
        addresses: letters(/^[!-~]{1,40}$/),
        capabilities: letters(/^[a-z0-9][a-z0-9._/-]{0,31}$/),
        rooms: letters(/^[A-Za-z ]{1,20}$/),
        mailbox: fc.boolean(),
        region: fc.stringMatching(/^[A-Za-z]{0,16}$/),
        edges: letters(/^[!-~]{1,40}$/),
        node: fc.record(
          {
            era: fc.integer({ min: 0, max: 2 ** 32 - 1 }),
            proofOfWork: fc.uint8Array({ minLength: 4, maxLength: 4 }),
          },
          { noNullPrototype: true },
        ),
      },
      {
        requiredKeys: ['addresses', 'capabilities', 'rooms', 'mailbox', 'region'],
        noNullPrototype: true,
      },
    )

    await fc.assert(
      fc.property(announcements, (announcement) => {
        expect(tryDecodeAnnouncement(encodeAnnouncement(announcement))).toEqual(announcement)
      }),
    )
  })

  it('accepts unknown fields and extra whitespace', () => {
    expect(decodeFields({ later: { a: [1] }, ...PLAIN, node: undefined, __proto__: null })).toEqual(
      PLAIN,
    )
    expect(
      tryDecodeAnnouncement(utf8(` ${JSON.stringify({ ...PLAIN, more: 1 }, undefined, 2)}\n`)),
    ).toEqual(PLAIN)
    expect(
      decodeFields({ ...PLAIN, node: { era: 1, proofOfWork: 'AAAAAA', more: 1 } })?.node,
    ).toEqual({
      era: 1,
      proofOfWork: new Uint8Array(4),
    })
  })

  const long = (length: number) => 'a'.repeat(length)
  const many = (count: number) => Array.from({ length: count }, (_, i) => `a${i}`)
  it.each<readonly [string, object]>([
    ['8 addresses', { addresses: many(8) }],
    ['an address of 256 characters', { addresses: [long(256)] }],
    ['16 capabilities', { capabilities: many(16) }],
    ['a capability of 32 characters', { capabilities: [long(32)] }],
    ['16 rooms', { rooms: many(16) }],
    ['a room name of 128 characters', { rooms: [long(128)] }],
    ['a region of 16 characters', { region: long(16) }],
    ['four edges', { edges: ['a', 'b', 'c', 'd'] }],
    ['the highest possible era', { node: { era: 2 ** 32 - 1, proofOfWork: 'AAAAAA' } }],
  ])('may have %s', (_, fields) => {
    expect(decodeFields({ ...PLAIN, ...fields })).toBeDefined()
  })

  it.each<readonly [string, object]>([
    ['9 addresses', { addresses: many(9) }],
    ['an address of 257 characters', { addresses: [long(257)] }],
    ['an empty address', { addresses: [''] }],
    ['an address that contains a space', { addresses: ['a b'] }],
    ['a non-ASCII address', { addresses: ['wss://münchen'] }],
    ['an addresses field that is not an array', { addresses: { length: 0 } }],
    ['an address that is not a string', { addresses: [1] }],
    ['17 capabilities', { capabilities: many(17) }],
    ['a capability of 33 characters', { capabilities: [long(33)] }],
    ['a capability in capitals', { capabilities: ['Relay'] }],
    ['17 rooms', { rooms: many(17) }],
    ['a room name of 129 characters', { rooms: [long(129)] }],
    ['a room name with a line break', { rooms: ['a\nb'] }],
    ['a room name with a lone surrogate', { rooms: ['\ud800'] }],
    ['a mailbox field that is not a boolean', { mailbox: 1 }],
    ['a region of 17 characters', { region: long(17) }],
    ['a region that contains a digit', { region: 'w3' }],
    ['a missing region field', { region: undefined }],
    ['a missing mailbox field', { mailbox: undefined }],
    ['a missing addresses field', { addresses: undefined }],
    ['a missing rooms field', { rooms: undefined }],
    ['a missing capabilities field', { capabilities: undefined }],
    ['five edges', { edges: ['a', 'b', 'c', 'd', 'e'] }],
    ['an edge that is not a valid address', { edges: ['a b'] }],
    ['an edges field that is not an array', { edges: 'https://a/' }],
    ['a null node', { node: null }],
    ['a node without a proof of work', { node: { era: 1 } }],
    ['a node with a fractional era', { node: { era: 1.5, proofOfWork: 'AAAAAA' } }],
    ['a node with a negative era', { node: { era: -1, proofOfWork: 'AAAAAA' } }],
    ['a node whose era exceeds 32 bits', { node: { era: 2 ** 32, proofOfWork: 'AAAAAA' } }],
    ['a proof of work of 3 bytes', { node: { era: 1, proofOfWork: 'AAAA' } }],
    ['a proof of work of 5 bytes', { node: { era: 1, proofOfWork: 'AAAAAAA' } }],
    ['a proof of work in non-canonical base64url', { node: { era: 1, proofOfWork: 'AAAAAB' } }],
  ])('may not have %s', (_, fields) => {
    expect(decodeFields({ ...PLAIN, ...fields })).toBeUndefined()
  })

  it('is limited to 2 KiB', () => {
    const bytes = utf8(JSON.stringify({ ...PLAIN, more: '' }))
    const padded = (length: number) => decodeFields({ ...PLAIN, more: long(length - bytes.length) })
    expect(padded(2_048)).toEqual(PLAIN)
    expect(padded(2_049)).toBeUndefined()
    const rooms = Array.from({ length: 16 }, (_, i) => `${i}${long(126)}`)
    expect(() => encodeAnnouncement({ ...FULL, rooms })).toThrow(RangeError)
    expect(() => encodeAnnouncement({ ...FULL, region: 'no letter' })).toThrow(RangeError)
  })

  it('rejects anything but a JSON object', async () => {
    for (const text of [
      '',
      '[]',
      'null',
      '1',
      '"a"',
      '{',
      '[[[[',
      '\ufeff{}'.padEnd(9),
      '['.repeat(2_048),
    ]) {
      expect(tryDecodeAnnouncement(utf8(text))).toBeUndefined()
    }

    expect(tryDecodeAnnouncement(Uint8Array.of(0x7b, 0xff, 0x7d))).toBeUndefined()
    await fc.assert(
      fc.property(
        fc.uint8Array({ maxLength: 50 }),
        (bytes) => tryDecodeAnnouncement(bytes) === undefined,
      ),
    )

    await fc.assert(
      fc.property(
        fc.jsonValue(),
        (json) => tryDecodeAnnouncement(utf8(JSON.stringify(json))) === undefined,
      ),
    )
  })
})
