// Bandwidth limits for the streams of real clients, and the conditions under which a client loads
// the feature.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { configure, hold, joinOverlay } from '../../../../client/features/connections/index.ts'
import type { ReadyRoom, ReadyWaypost } from '../../../../client/index.ts'
import { codeOf, openClient, openRoom } from '../../../support/clients/clients.ts'
import type { Report } from '../../../support/clients/report.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())

async function pair() {
  const { clients, rooms } = await openRoom(edge.url, [{}, {}])
  const [[ada, bob], [from, to]] = [
    clients as [ReadyWaypost, ReadyWaypost],
    rooms as [ReadyRoom, ReadyRoom],
  ]

  /** Sends a file, checks that it arrives intact, and returns the duration of the transfer. */
  const sendFile = async (length: number) => {
    const bytes = Uint8Array.from({ length }, (_, i) => i % 251)
    const received = new Promise<File>((resolve) =>
      to.channel('files').on('file', (offer) => resolve(offer.accept())),
    )
    const startMs = performance.now()
    await from.channel('files').sendFile(new Blob([bytes]))
    expect(Buffer.from(await (await received).arrayBuffer()).equals(bytes)).toBe(true)

    return performance.now() - startMs
  }

  return { ada, bob, from, to, sendFile }
}

const statusOf = (waypost: ReadyWaypost) => (waypost.status().report as Report).connections

it('clients that only chat and send files do not load the connection manager', async () => {
  const { ada, bob, from, sendFile } = await pair()
  await from.channel('chat').send('hello')
  await sendFile(100_000)
  expect([statusOf(ada), statusOf(bob)]).toEqual([undefined, undefined])
})

it('both ends load the connection manager when a file is sent while the receiver is playing a game', async () => {
  const { ada, bob, to, sendFile } = await pair()
  await to.channel('game').send('move', { to: ada.id, reliable: false })
  await sendFile(50_000)
  await expect.poll(() => [statusOf(ada)?.isLive, statusOf(bob)?.isLive]).toEqual([false, true])
})

it('uploadKbps slows down a file transfer, and hold() reports the rate', async () => {
  const { ada, bob, sendFile } = await pair()
  await configure(ada, { uploadKbps: 800, burstMs: 50 })
  using link = await hold(ada, bob.id)
  expect(await sendFile(200_000)).toBeGreaterThan(1_800)
  expect(link.rateKbps).toBeLessThan(1_600)
})

it('downloadKbps slows down a file that the peer sends', async () => {
  const { bob, sendFile } = await pair()
  await configure(bob, { downloadKbps: 800 })
  // The first 64 KiB may be sent before the sender learns the limit, and the burst allowance covers
  // the next 100 kB.
  expect(await sendFile(300_000)).toBeGreaterThan(1_000)
})

it('a file transfer that is throttled by uploadKbps can be aborted', async () => {
  const { ada, from, to } = await pair()
  await configure(ada, { uploadKbps: 80, burstMs: 50 })
  const stop = new AbortController()
  const onProgress = (fraction: number) => fraction > 0 && stop.abort()
  to.channel('files').on('file', (offer) => void offer.accept({ onProgress }).catch(() => {}))
  const sending = from
    .channel('files')
    .sendFile(new Blob([new Uint8Array(1_000_000)]), { signal: stop.signal })
  expect(await codeOf(sending)).toBe('aborted')
})

it('misuse of hold() and joinOverlay() fails with a descriptive error', async () => {
  const [ada, stranger] = [await openClient(edge.url), await openClient(edge.url)]
  expect(await codeOf(hold(ada, stranger.id))).toBe('peer-unreachable')
  const join = () => joinOverlay(ada, 'news', { neighbour() {}, message() {} })
  const overlay = await join()
  await expect(join()).rejects.toThrow("'news' has already been joined")
  expect(() => overlay.setGroups('lobby')).toThrow("must begin with 'waypost/group/'")
  overlay.leave()
  await join()
})
