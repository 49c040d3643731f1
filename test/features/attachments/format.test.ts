// The chunks and references of attachments, under attack from the edge and from other users.

import { describe, expect, it } from 'vitest'
import { openSuite } from '../../../client/host/index.ts'
import {
  ChunkCipher,
  END_OF_CHAIN,
  type SealedChunk,
} from '../../../protocol/features/attachments/crypto/chunks.ts'
import { ATTACHMENT_BYTES_MAX, CHUNK_BYTES } from '../../../protocol/features/attachments/limits.ts'
import { parseReference } from '../../../protocol/features/attachments/reference.ts'

describe('chunks', async () => {
  const suite = await openSuite()
  const key = new Uint8Array(32).fill(7)
  const cipher = await ChunkCipher.create(suite, key, 2 * CHUNK_BYTES)
  const filledWith = (byte: number) => new Uint8Array(CHUNK_BYTES).fill(byte)

  const last = await cipher.seal(1, { bytes: filledWith(2), nextHash: END_OF_CHAIN })
  const first = await cipher.seal(0, { bytes: filledWith(1), nextHash: last.hash })
  const opens = async (index: number, chunk: SealedChunk, using = cipher) =>
    (await using.open(index, chunk)) !== undefined

  it('lead from the hash of the first to the last', async () => {
    const opened = await cipher.open(0, first)

    expect(opened?.nextHash).toEqual(last.hash)
    expect([opened?.bytes.length, opened?.bytes[0]]).toEqual([CHUNK_BYTES, 1])
    expect(await opens(1, last)).toBe(true)
  })

  it('cannot be swapped, even together with their hashes', async () => {
    expect([await opens(0, last), await opens(1, first)]).toEqual([false, false])
  })

  it('cannot be passed off as a shorter file', async () => {
    const shorter = await ChunkCipher.create(suite, key, CHUNK_BYTES)

    expect(await opens(0, first, shorter)).toBe(false)
  })

  it('cannot be replaced by someone who has the key', async () => {
    const forged = await cipher.seal(1, { bytes: filledWith(3), nextHash: END_OF_CHAIN })

    expect(await opens(1, { sealed: forged.sealed, hash: last.hash })).toBe(false)
  })

  it('must add up to the size that the reference claims', async () => {
    const small = await ChunkCipher.create(suite, key, 10)
    const oversized = await small.seal(0, { bytes: filledWith(1), nextHash: END_OF_CHAIN })

    expect(await opens(0, oversized, small)).toBe(false)
  })
})

describe('a reference', () => {
  const [id, key] = ['A'.repeat(22), 'A'.repeat(43)]
  const valid = { name: 'a.jpg', type: 'image/jpeg', size: 3, id, key, hash: key }

  it.each([
    { size: -1 },
    { size: 0.5 },
    { size: ATTACHMENT_BYTES_MAX + 1 },
    { id: '../../../../v1/devices' },
    { document: '../mailboxes' },
    { document: key, room: 'two\nlines' },
    { key: id },
    { hash: undefined },
    { name: {} },
  ])('is rejected with %j', (change) => {
    expect(parseReference(valid)).toBeDefined()
    expect(parseReference({ ...valid, ...change })).toBeUndefined()
  })

  it.each([
    ['IMAGE/PNG', 'image/png'],
    ['video/webm;codecs=vp9', 'video/webm'],
    ['image/png;,text/html', 'image/png'],
    ['text/html', 'application/octet-stream'],
    ['image/svg+xml', 'application/octet-stream'],
    ['video/x+xml', 'application/octet-stream'],
    ['image/png,text/html', 'application/octet-stream'],
    ['', 'application/octet-stream'],
  ])('with the type "%s" gives a file of the type %s', (type, expected) => {
    expect(parseReference({ ...valid, type })?.type).toBe(expected)
  })

  it('cannot name a path, or disguise an extension', () => {
    expect(parseReference({ ...valid, name: '../a\u202egpj.exe' })?.name).toBe('.._a_gpj.exe')
  })
})
