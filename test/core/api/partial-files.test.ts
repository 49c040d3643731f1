// Tests what a hostile sender can make a receiver store of incomplete files.

import { expect, it } from 'vitest'
import { FILE_REQUEST, PART_BYTES } from '../../../client/core/channels/files/offer.ts'
import { Downloads } from '../../../client/core/channels/files/receive.ts'
import type { IncomingFile } from '../../../client/index.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { decode } from '../../../protocol/core/base/formats/codec.ts'

function receiver() {
  const rows = new Map<string, Uint8Array>()
  const storage = {
    get: async (key: string) => rows.get(key),
    list: async (folder: string) => [...rows].filter(([key]) => key.startsWith(folder)),
    async commit(changes: Map<string, Uint8Array | undefined>) {
      for (const [key, value] of changes) {
        value ? rows.set(key, value) : rows.delete(key)
      }
    },
  }

  const downloads = new Downloads({ storage, onFailure: expect.unreachable } as never)
  let call = 0

  /**
   * Offers a file of `parts` whole parts and one byte. The sender stops at the offset `sent`, and
   * ends the stream.
   */
  const offer = async (parts: number, sent = 0, more = {}) => {
    const { readable, writable } = new TransformStream()
    const write = (answer: Uint8Array) => {
      const offset = decode(FILE_REQUEST, answer).start
      new Blob([new Uint8Array(sent - offset)])
        .stream()
        .pipeTo(writable)
        .catch(() => {}) // The receiver reports failures.
    }

    const stream = { readable, writable: new WritableStream({ write }), reset() {} }
    const header = {
      name: 'photo.jpg',
      type: '',
      size: parts * PART_BYTES + 1,
      sample: 'a',
      call: call++,
      ...more,
    }

    const offered = await downloads.receiveOffer(stream as never, { id: 'eve' } as never, header)
    return (offered as { file: IncomingFile }).file
  }

  const receive = async (...args: Parameters<typeof offer>) => {
    await (await offer(...args)).accept().catch(() => {})
    // A failed download does not wait for its last write.
    await new Promise((resolve) => setImmediate(resolve))
  }

  /** Records an incomplete file in the index, without spending the memory for its parts. */
  const pretend = (id: string, parts: number) =>
    rows.set(`files/index/${id}`, encodeCbor([Date.now() - 1_000, parts, parts], 'index'))
  return { rows, offer, receive, pretend }
}

it('does not orphan parts when a smaller file with the same sample completes', async () => {
  const { rows, offer, receive } = receiver()
  await receive(8, 3 * PART_BYTES)
  await (await offer(1, PART_BYTES + 1)).accept()

  // The index is the only record of the parts, so without it they could never be deleted.
  expect([(await offer(8)).receivedBytes, rows.size]).toEqual([3 * PART_BYTES, 4])
})

it('reports received bytes only for the size, name and type that the user has accepted', async () => {
  const { offer, receive } = receiver()
  await receive(8, PART_BYTES)
  const offers = [
    offer(8),
    offer(25),
    offer(8, 0, { name: 'other.exe' }),
    offer(8, 0, { type: 'image/png' }),
  ]

  expect((await Promise.all(offers)).map((file) => file.receivedBytes)).toEqual([
    PART_BYTES,
    0,
    0,
    0,
  ])
})

it('deletes other files only for bytes that have arrived, and not for an announced size', async () => {
  const { rows, receive, pretend } = receiver()
  pretend('other', 1)
  await receive(1_000, PART_BYTES)
  expect(rows.has('files/index/other')).toBe(true)
})

it('applies the limit to concurrent downloads together', async () => {
  const { rows, receive, pretend } = receiver()
  pretend('other', 509)
  await Promise.all(['b', 'c'].map((digit) => receive(2, 2 * PART_BYTES, { sample: digit })))
  expect([rows.has('files/index/other'), rows.size]).toEqual([false, 6])
})
