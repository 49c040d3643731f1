// Tests the `compress` option of channels with real clients.

import { randomBytes } from 'node:crypto'
import { deflateRawSync } from 'node:zlib'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { getAppRoom } from '../../../client/rooms/room-handles.ts'
import { Writer } from '../../../protocol/core/base/formats/bytes.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { codeOf, openRoom } from '../../support/clients/clients.ts'
import { peeringOf } from '../../support/clients/peering.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())

const TEXT = 'The quick brown fox jumps over the lazy dog. '.repeat(1_000)

async function pair() {
  const { clients, rooms } = await openRoom(edge.url, [{}, {}])
  const [[waypost, { id: to }], [ada, bob]] = [
    clients as [ReadyWaypost, ReadyWaypost],
    rooms as [ReadyRoom, ReadyRoom],
  ]
  const received: unknown[] = []
  bob.channel('log').on('message', (message) => received.push(message))

  return { waypost, to, ada, bob, received, log: ada.channel('log', { compress: true }) }
}

it('compresses only the channels that ask for it, and the receiver needs no option', async () => {
  const { waypost, to, ada, log, received } = await pair()
  const bytesOf = async (send: () => Promise<unknown>) => {
    const { counts } = peeringOf(waypost).links
    const before = counts.sentBytes
    await send()

    return counts.sentBytes - before
  }

  const sizes = [
    await bytesOf(() => log.send(TEXT, { to })),
    await bytesOf(() => ada.channel('plain').send(TEXT, { to })),
  ]
  expect(sizes[0]).toBeLessThan(TEXT.length / 10)
  expect(sizes[1]).toBeGreaterThan(TEXT.length)
  expect(received).toEqual([TEXT])
})

it('keeps the order of large, small and incompressible messages and requests, to one peer and to everyone', async () => {
  const { to, log, received } = await pair()
  const messages = [
    TEXT.repeat(40),
    1,
    new Uint8Array(randomBytes(5_000)),
    { text: TEXT },
    2,
    TEXT,
    3,
  ]

  const calls = messages.map((message, i) => log.send(message, i % 2 === 0 ? {} : { to }))
  const reply = log.request(TEXT, { to })
  await Promise.all(calls)
  expect(await reply).toBe(messages.length + 1)
  expect(received).toEqual([...messages, TEXT])
})

it('validates the decompressed message, and sends nothing that was aborted while it waited', async () => {
  const { to, bob, log, received } = await pair()
  const validate = (value: unknown) => (typeof value === 'string' ? { value } : { issues: [] })
  bob.channel('log', { schema: { '~standard': { validate } } })
  const stop = new AbortController()
  const calls = [
    log.send([TEXT], { to }),
    log.send(`aborted ${TEXT}`, { to, signal: stop.signal }),
    log.send(TEXT, { to }),
  ]

  stop.abort()
  expect(await Promise.all(calls.map(codeOf))).toEqual(['declined', 'aborted', 'none'])
  expect(received).toEqual([TEXT])
})

it('rejects decompression bombs and damaged data, and goes on delivering', async () => {
  const { to, ada, log, received } = await pair()
  const deflated = (length: number) => deflateRawSync(encodeCbor([new Uint8Array(length)], 'bomb'))
  const body = (data: Uint8Array, padding = 0) =>
    new Writer().u32(data.length).bytes(data).bytes(new Uint8Array(padding)).done()
  for (const hostile of [
    body(deflated(1e6)),
    body(deflated(20e6), 1e6),
    body(Uint8Array.of(255, 255)),
    'text',
  ]) {
    const bytes = encodeCbor(
      [ada.name, 'log', new Uint8Array(16), hostile, undefined, true],
      'message',
    )
    const sending = getAppRoom(ada, 'test').send(bytes, { to })
    expect(await codeOf(sending)).toBe('declined')
  }

  await log.send(TEXT)
  await expect.poll(() => received).toEqual([TEXT])
})

it('counts messages that wait for a listener with their decompressed size', async () => {
  const { to, ada } = await pair()
  const send = () =>
    codeOf(ada.channel('unread', { compress: true }).send(new Uint8Array(12e6), { to }))
  expect([await send(), await send()]).toEqual(['none', 'declined'])
})
