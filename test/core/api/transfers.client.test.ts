// Files and streams on channels, between Node clients and a real edge. Also false headers from a
// hostile sender.

import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { receiveStream } from '../../../client/core/api/transfers.ts'
import type { ByteStream, IncomingFile, Room } from '../../../client/index.ts'
import { encodeCbor } from '../../../protocol/core/wire/cbor.ts'
import { codeOf, openRoom } from '../../support/clients.ts'
import { LocalEdge } from '../../support/local-edge.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
}, 90_000)
afterAll(() => edge.stop())

const trio = async () => {
  const { rooms } = await openRoom(edge.url, [{}, {}, {}])
  return rooms as [Room, Room, Room]
}
const bytesOf = (length: number) => Uint8Array.from({ length }, (_, i) => i * 7)

describe('file', () => {
  it('file: reaches each peer that accepts it, with progress on both sides', async () => {
    const [ada, bob, cleo] = await trio()
    const sent: number[] = []
    const received: number[] = []
    const photo = new File([bytesOf(300_000)], 'photo.jpg', { type: 'image/jpeg' })
    const accepted = new Promise<File>((resolve, reject) => {
      bob.channel('files').on('file', (file, { from }) => {
        expect([from.id, file.name, file.type, file.size]).toEqual([
          bob.peers[0]?.id,
          'photo.jpg',
          'image/jpeg',
          300_000,
        ])
        file.accept({ onProgress: (fraction) => received.push(fraction) }).then(resolve, reject)
      })
    })
    cleo.channel('files').on('file', (file) => file.decline())
    await ada.channel('files').sendFile(photo, { onProgress: (fraction) => sent.push(fraction) })
    const file = await accepted
    expect([file.name, file.type]).toEqual(['photo.jpg', 'image/jpeg'])
    expect(new Uint8Array(await file.arrayBuffer())).toEqual(bytesOf(300_000))
    for (const fractions of [sent, received]) {
      expect(fractions).toEqual([...fractions].sort((a, b) => a - b))
      expect(fractions.at(-1)).toBe(1)
      expect(fractions.length).toBeGreaterThan(3)
    }
  })

  it('file: sendFile() rejects as `declined` if the peer declines', async () => {
    const [ada, bob] = await trio()
    bob.channel('files').on('file', (file) => file.decline())
    const to = ada.peers.find(({ id }) => bob.peers.every((peer) => peer.id !== id)) ?? ''
    expect(await codeOf(ada.channel('files').sendFile(new Blob(['x']), { to }))).toBe('declined')
  })

  it('file: waits for the first listener', async () => {
    const [ada, bob, cleo] = await trio()
    const sending = ada.channel('files').sendFile(new Blob([]))
    await new Promise((resolve) => setTimeout(resolve, 300))
    const sizes: number[] = []
    for (const room of [bob, cleo])
      room.channel('files').on('file', async (file) => void sizes.push((await file.accept()).size))
    await sending
    await expect.poll(() => sizes).toEqual([0, 0])
  })
})

describe('stream', () => {
  it('stream: carries bytes in both directions', async () => {
    const [ada, bob] = await trio()
    const echoing = new Promise<void>((resolve) => {
      bob.channel('echo').on('stream', ({ readable, writable }) => resolve(readable.pipeTo(writable)))
    })
    const to = ada.peers.find(({ id }) => bob.peers.every((peer) => peer.id !== id)) ?? ''
    const { readable, writable } = await ada.channel('echo').open({ to })
    const echoed = new Response(readable).arrayBuffer()
    await new Blob([bytesOf(100_000)]).stream().pipeTo(writable)
    expect(new Uint8Array(await echoed)).toEqual(bytesOf(100_000))
    await echoing
  })
})

describe('stream from a hostile sender', () => {
  const streamOf = (...chunks: Uint8Array<ArrayBuffer>[]): ByteStream => ({
    readable: new ReadableStream({
      start: (controller) => {
        for (const chunk of chunks) controller.enqueue(chunk)
        controller.close()
      },
    }),
    writable: new WritableStream(),
    reset: () => {},
  })
  const header = (...values: unknown[]) => {
    const bytes = encodeCbor(values, 'header')
    return Uint8Array.of(bytes.length >> 8, bytes.length & 255, ...bytes)
  }
  const announced = async (file: unknown, ...chunks: Uint8Array<ArrayBuffer>[]) =>
    (await receiveStream(streamOf(header('room', 'files', file), ...chunks))).file as IncomingFile

  it('file: is rejected if it has more or fewer bytes than announced', async () => {
    const file = { name: 'a', type: '', size: 5 }
    expect((await (await announced(file, bytesOf(3), bytesOf(2))).accept()).size).toBe(5)
    expect(await codeOf((await announced(file, bytesOf(3), bytesOf(3))).accept())).toBe('unverified')
    expect(await codeOf((await announced(file, bytesOf(4))).accept())).toBe('unverified')
  })

  it('file: its name cannot contain a folder', async () => {
    for (const name of ['../../etc/passwd', 'C:\\windows\\passwd', 'passwd'])
      expect((await announced({ name, type: '', size: 0 })).name).toBe('passwd')
  })

  it.each([
    ['no header', [bytesOf(1)]],
    ['a header without end', [Uint8Array.of(255, 255), ...Array.from({ length: 9 }, () => bytesOf(1_000))]],
    ['a header that is no CBOR', [Uint8Array.of(0, 2, 255, 255)]],
    ['a file without a size', [header('room', 'files', { name: 'a', type: '' })]],
    ['a file of a negative size', [header('room', 'files', { name: 'a', type: '', size: -1 })]],
    ['a room that is no text', [header(1, 'files')]],
  ])('stream: is refused if it has %s', async (_, chunks) => {
    await expect(receiveStream(streamOf(...(chunks as Uint8Array<ArrayBuffer>[])))).rejects.toThrow()
  })
})
