// Tests files and streams on channels, with Node clients and a real edge.

import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import type {
  ByteStream,
  FileResult,
  IncomingFile,
  ReadyRoom,
  ReadyWaypost,
} from '../../../client/index.ts'
import { codeOf, newRoom, openClient, openRoom } from '../../support/clients/clients.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

const trio = async () => {
  const { rooms } = await openRoom(edge.url, [{}, {}, {}])
  return rooms as [ReadyRoom, ReadyRoom, ReadyRoom]
}
const bytesOf = (length: number) => Uint8Array.from({ length }, (_, i) => i * 7)

describe('a file', () => {
  it('reaches each peer that accepts it, with progress on both sides', async () => {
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

  it('makes sendFile() reject as `declined` if the peer declines it', async () => {
    const [ada, bob] = await trio()
    bob.channel('files').on('file', (file) => file.decline())
    const to = ada.peers.find(({ id }) => bob.peers.every((peer) => peer.id !== id)) ?? ''
    expect(await codeOf(ada.channel('files').sendFile(new Blob(['x']), { to }))).toBe('declined')
  })

  it('is offered to the receiver as soon as the receiver adds its first listener', async () => {
    const [ada, bob, cleo] = await trio()
    const sending = ada.channel('files').sendFile(new Blob([]))
    await new Promise((resolve) => setTimeout(resolve, 300))
    const sizes: number[] = []

    for (const room of [bob, cleo]) {
      room.channel('files').on('file', async (file) => void sizes.push((await file.accept()).size))
    }

    await sending
    await expect.poll(() => sizes).toEqual([0, 0])
  })
})

describe('an incomplete file', () => {
  const PART = 4 * 1_024 * 1_024

  // What follows the first part is more than a stream's window, so it cannot have arrived when the
  // transfer is stopped.
  const bytes = new Uint8Array(randomBytes(PART + 2_600_000))
  const nextOffer = (room: ReadyRoom) =>
    new Promise<IncomingFile>((resolve) => room.channel('files').on('file', resolve))
  const equals = async (file: Blob | Response, expected: Uint8Array) =>
    Buffer.from(await file.arrayBuffer()).equals(expected)

  /** Returns a function that loads the page of an identity. */
  const pages = () => {
    const [directory, name] = [mkdtempSync(join(tmpdir(), 'waypost-')), newRoom()]
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
    return async (identity: string) => {
      const waypost = await openClient(edge.url, { identity, directory })
      return { waypost, room: await waypost.room(name).ready }
    }
  }

  /** Accepts the file, and stops the transfer after its first part. */
  const acceptPart = async (offer: IncomingFile, stop: () => void) => {
    await new Promise<void>(
      (resolve) =>
        void offer
          .accept({ onProgress: (fraction) => fraction > 0.64 && resolve() })
          .catch(() => {}),
    )

    stop()
  }

  it('is offered again to a receiver that reloads, which continues where it stopped', async () => {
    const load = pages()
    const [bob, ada] = [await load('bob'), await load('ada')]
    const sending = ada.room
      .channel('files')
      .sendFile(new Blob([bytes]), { to: bob.waypost.id, metadata: { album: 7 } })
    const first = await nextOffer(bob.room)
    await acceptPart(first, () => bob.waypost.close())
    await bob.waypost.close()
    const second = await nextOffer((await load('bob')).room)
    expect([first.receivedBytes, second.receivedBytes, second.id, second.metadata]).toEqual([
      0,
      PART,
      first.id,
      { album: 7 },
    ])

    const fractions: number[] = []
    expect(
      await equals(
        await second.accept({ onProgress: (fraction) => fractions.push(fraction) }),
        bytes,
      ),
    ).toBe(true)

    expect(fractions[0]).toBe(PART / bytes.length)
    await sending
  })

  it('is continued only by the same file from the same sender, and is deleted once complete', async () => {
    const load = pages()
    const [bob, ada, eve] = [await load('bob'), await load('ada'), await load('eve')]
    const offer = async (from: ReadyRoom, contents: Uint8Array<ArrayBuffer>) => {
      const file = new File([contents], 'film', { lastModified: 1 })
      from
        .channel('files')
        .sendFile(file, { to: bob.waypost.id })
        .catch(() => {})

      return nextOffer(bob.room)
    }

    await acceptPart(await offer(ada.room, bytes), () => ada.waypost.close())
    const { room } = await load('ada')
    expect((await offer(eve.room, bytes)).receivedBytes).toBe(0)
    expect((await offer(room, bytes.with(0, bytes[0]! ^ 1))).receivedBytes).toBe(0)
    const again = await offer(room, bytes)
    expect([again.receivedBytes, await equals(await again.accept(), bytes)]).toEqual([PART, true])
    expect((await offer(room, bytes)).receivedBytes).toBe(0)
  })

  it('is replaced if the sender has changed a byte in the middle of it', async () => {
    const load = pages()
    const [bob, ada] = [await load('bob'), await load('ada')]
    const send = (contents: Uint8Array<ArrayBuffer>, signal?: AbortSignal) =>
      codeOf(
        ada.room
          .channel('files')
          .sendFile(new Blob([contents]), { to: bob.waypost.id, ...(signal && { signal }) }),
      )

    const stop = new AbortController()
    void send(bytes, stop.signal)
    await acceptPart(await nextOffer(bob.room), () => stop.abort())

    const changed = bytes.with(PART / 2, bytes[PART / 2]! ^ 1)
    const sending = send(changed)
    expect(await equals(await (await nextOffer(bob.room)).accept(), changed)).toBe(true)
    expect(await sending).toBe('none')
  })

  it('can be streamed after the bytes that the receiver has saved, if they are its beginning', async () => {
    const { rooms, clients } = await openRoom(edge.url, [{}, {}])
    const send = () =>
      codeOf(rooms[0]!.channel('files').sendFile(new Blob([bytes]), { to: clients[1]!.id }))
    const restAfter = (offer: IncomingFile, saved: Uint8Array<ArrayBuffer>) =>
      new Response(offer.stream({ resumeFrom: new Blob([saved]) }))
    const saved = bytes.slice(0, -1_001)

    const sending = send()
    const offer = await nextOffer(rooms[1]!)
    expect(() => restAfter(offer, new Uint8Array(bytes.length + 1))).toThrow(TypeError)
    expect(await equals(restAfter(offer, saved), bytes.subarray(saved.length))).toBe(true)
    expect(await sending).toBe('none')

    const failing = send()
    const rest = restAfter(await nextOffer(rooms[1]!), saved.with(PART, saved[PART]! ^ 1))
    expect([await codeOf(rest.arrayBuffer()), await failing]).toEqual(['unverified', 'reset'])
  })
})

describe('a stream', () => {
  it('carries bytes in both directions', async () => {
    const [ada, bob] = await trio()
    const echoing = new Promise<void>((resolve) => {
      bob
        .channel('echo')
        .on('stream', ({ readable, writable }) => resolve(readable.pipeTo(writable)))
    })

    const to = ada.peers.find(({ id }) => bob.peers.every((peer) => peer.id !== id)) ?? ''
    const { readable, writable } = await ada.channel('echo').open({ to })
    const echoed = new Response(readable).arrayBuffer()
    await new Blob([bytesOf(100_000)]).stream().pipeTo(writable)
    expect(new Uint8Array(await echoed)).toEqual(bytesOf(100_000))
    await echoing
  })
})

describe('a file or stream transfer', () => {
  const pair = async () => {
    const { clients, rooms } = await openRoom(edge.url, [{}, {}])
    const [ada, bob] = rooms as [ReadyRoom, ReadyRoom]
    return { ada, bob, to: clients[1]!.id, clients: clients as [ReadyWaypost, ReadyWaypost] }
  }

  const sendText = async (room: ReadyRoom, to: string, text: string) =>
    new Blob([text]).stream().pipeTo((await room.channel('bytes').open({ to })).writable)

  it('fails if too many streams are waiting for a listener, and the waiting streams stay readable after the sender closes', async () => {
    const { ada, bob, to, clients } = await pair()
    const texts = Array.from({ length: 16 }, (_, i) => `stream ${i}`)
    for (const text of texts) {
      await sendText(ada, to, text)
    }

    expect(await codeOf(sendText(ada, to, 'one too many'))).toBe('declined')
    await clients[0].close()
    await expect.poll(() => bob.peers).toEqual([])
    const received: Promise<string>[] = []
    bob
      .channel('bytes')
      .on('stream', ({ readable }) => void received.push(new Response(readable).text()))
    await expect.poll(() => Promise.all(received)).toEqual(texts)
  })

  it('is discarded if its offer is withdrawn while it waits for a listener', async () => {
    const { ada, bob, to } = await pair()
    const offer = (name: string, options = {}) =>
      ada.channel('files').sendFile(new File([], name), { to, ...options })
    const expired = Array.from({ length: 16 }, () => codeOf(offer('expired', { timeoutMs: 200 })))
    expect(new Set(await Promise.all(expired))).toEqual(new Set(['timeout']))
    const sending = offer('fresh')
    await sendText(ada, to, 'The fresh offer arrives before this stream.')
    const names: string[] = []
    bob.channel('files').on('file', async (file) => void names.push((await file.accept()).name))
    await sending
    await expect.poll(() => names).toEqual(['fresh'])
  })

  it('to the whole room reports the result of each peer, without waiting for one that does not answer', async () => {
    const { clients, rooms } = await openRoom(edge.url, [{}, {}, {}, {}])
    const [ada, bob, eve, slow] = rooms as [ReadyRoom, ReadyRoom, ReadyRoom, ReadyRoom]
    const received = new Promise<File>((resolve) =>
      bob.channel('files').on('file', (file) => resolve(file.accept())),
    )
    const stop = new AbortController()
    const aborted = new Promise((resolve) =>
      eve
        .channel('files')
        .on('file', (file) =>
          resolve(codeOf(file.accept({ signal: stop.signal, onProgress: () => stop.abort() }))),
        ),
    )

    const early: FileResult[] = []
    const onResult = (result: FileResult) => early.push(result)
    const sending = ada.channel('files').sendFile(new Blob([bytesOf(300_000)]), { onResult })
    await expect.poll(() => early).toHaveLength(2)
    slow.channel('files').on('file', (file) => file.decline())
    const results = (await sending).map(({ to, state, error }) => [to.id, state, error?.code])
    expect(results).toEqual([
      [clients[1]!.id, 'received', undefined],
      [clients[2]!.id, 'failed', 'reset'],
      [clients[3]!.id, 'failed', 'declined'],
    ])

    expect([(await received).size, await aborted]).toEqual([300_000, 'aborted'])
  })

  it.each(['room', 'client'])(
    'is confirmed even if the receiver closes its %s as soon as it has the file',
    async (what) => {
      const { ada, bob, to, clients } = await pair()
      bob.channel('files').on('file', async (file) => {
        await file.accept()
        await (what === 'room' ? bob : clients[1]).close()
      })
      expect(
        await codeOf(ada.channel('files').sendFile(new Blob([bytesOf(100_000)]), { to })),
      ).toBe('none')
    },
  )

  it('ends on both sides when the room is closed, even if it is still waiting for a listener', async () => {
    const { ada, bob, to, clients } = await pair()
    const waiting = await ada.channel('nobody listens').open({ to })
    const own = await bob.channel('bytes').open({ to: clients[0].id })
    const readError = ({ readable }: ByteStream) => codeOf(readable.getReader().read())
    const errors = Promise.all([readError(waiting), readError(own)])
    await bob.close()
    expect(await errors).toEqual(['reset', 'closed'])
  })

  it('to an offline peer fails with an error that does not suggest using mail', async () => {
    const [ada, bob] = [await openClient(edge.url), await openClient(edge.url)]
    const sending = ada.channel('files').sendFile(new Blob([]), { to: bob.id })
    await expect(sending).rejects.toMatchObject({
      code: 'peer-unreachable',
      message: expect.not.stringContaining('mail'),
    })
  })

  it('completes even if the receiver reconnects in the middle of it', async () => {
    const proxy = await FlakyProxy.before(Number(new URL(edge.url).port))
    onTestFinished(() => proxy.close())
    const [sender, receiver, name] = [
      await openClient(edge.url),
      await openClient(proxy.url),
      newRoom(),
    ]

    const [bob, ada] = [await receiver.room(name).ready, await sender.room(name).ready]
    let cuts = 0
    const onProgress = (fraction: number) => fraction > 0.01 && cuts++ === 0 && proxy.cut()
    const received = new Promise<File>((resolve) =>
      bob.channel('files').on('file', (file) => resolve(file.accept({ onProgress }))),
    )
    const bytes = bytesOf(1_000_000)
    await ada.channel('files').sendFile(new Blob([bytes]), { to: receiver.id })
    expect(Buffer.from(await (await received).arrayBuffer()).equals(bytes)).toBe(true)
  })
})
