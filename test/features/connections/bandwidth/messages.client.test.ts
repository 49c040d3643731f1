// Tests that the limits of `configure()` apply to the messages of real clients, and that the
// delivery guarantees hold under them. A loaded machine only makes things slower, so durations have
// lower bounds only.

import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import {
  type ConnectionSettings,
  configure,
} from '../../../../client/features/connections/index.ts'
import type { ReadyRoom, ReadyWaypost } from '../../../../client/index.ts'
import { Bandwidth } from '../../../../protocol/features/connections/bandwidth/machine.ts'
import { codeOf, openRoom } from '../../../support/clients/clients.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())

async function limited(settings: Partial<ConnectionSettings>, size = 2) {
  const { clients, rooms } = await openRoom(edge.url, Array(size).fill({}))
  const [[waypost, { id: to }], [ada, bob]] = [
    clients as [ReadyWaypost, ReadyWaypost],
    rooms as [ReadyRoom, ReadyRoom],
  ]
  const received: unknown[] = []
  bob.channel<[unknown]>('data').on('message', ([label]) => void received.push(label))
  await configure(waypost, { burstMs: 50, ...settings })

  return { waypost, to, bob, received, data: ada.channel('data') }
}

async function durationOf(start: () => Promise<unknown>[]): Promise<number> {
  const startMs = performance.now()
  await Promise.all(start())
  return performance.now() - startMs
}

const NUMBERS = Array.from({ length: 20 }, (_, i) => i)

// Half of the messages go to the edge's log, which counts as a peer of its own.
it.each([
  ['uploadKbps', 850],
  ['peerUploadKbps', 400],
])('%s slows messages down, and keeps them in order', async (setting, minMs) => {
  const { to, data, received } = await limited({ [setting]: 1_600 })
  const send = (i: number) => data.send([i, new Uint8Array(10_000)], i % 2 === 0 ? {} : { to })
  expect(await durationOf(() => NUMBERS.map(send))).toBeGreaterThan(minMs)
  expect(received).toEqual(NUMBERS)
})

it('limits the messages that the edge forwards to a large room', async () => {
  const { to, data, received } = await limited({ uploadKbps: 1_600 }, 12)
  await data.send(['warm'])
  await expect.poll(() => received).toEqual(['warm'])
  const send = (i: number) => data.send([i, new Uint8Array(10_000)], i === 10 ? { to } : {})
  expect(await durationOf(() => NUMBERS.map(send))).toBeGreaterThan(800)
  await expect.poll(() => received).toEqual(['warm', ...NUMBERS])
})

it('lets a message time out or be aborted while it waits for bandwidth, and does not send it later', async () => {
  const { to, data, received } = await limited({ uploadKbps: 400 })
  const stop = new AbortController()
  const calls = [
    data.send(['large', new Uint8Array(60_000)], { to }),
    data.send(['late'], { to, timeoutMs: 1 }),
    data.send(['aborted'], { to, signal: stop.signal }),
    data.send(['last'], { to }),
  ]

  stop.abort()
  expect(await Promise.all(calls.map(codeOf))).toEqual(['none', 'timeout', 'aborted', 'none'])
  expect(received).toEqual(['large', 'last'])
})

it('sendsPerSecond slows down the messages of a channel', async () => {
  const { to, data, received } = await limited({ sendsPerSecond: 50 })
  expect(
    await durationOf(() => NUMBERS.map((i) => data.send([i], { to, priority: 'low' }))),
  ).toBeGreaterThan(700)
  expect(received).toEqual(NUMBERS)
})

it('charges messages to the live share, and a stream to the share that it was opened with', async () => {
  const { to, data } = await limited({ uploadKbps: 8_000 })
  const inputs = vi.spyOn(Bandwidth.prototype, 'receive')
  onTestFinished(() => inputs.mockRestore())
  await data.send(['hello'], { to })
  await expect(data.open({ to, share: 'telemtry' as never })).rejects.toThrow(
    "Did you mean 'telemetry'?",
  )
  const { writable } = await data.open({ to, share: 'telemetry' })
  await writable.getWriter().write(new Uint8Array(100))
  const shares = inputs.mock.calls.flatMap(([input]) =>
    'share' in input ? [`${input.kind} ${input.share}`] : [],
  )
  expect(shares).toEqual(expect.arrayContaining(['fragment live', 'stream telemetry']))
})
