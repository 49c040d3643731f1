// Tests in virtual time when a client enters the HTTP tunnel, how its sockets share tunnels, and
// when it returns to WebSockets.

import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { Failures } from '../../../client/core/base/status-report.ts'
import type { Platform } from '../../../client/core/doctor/examination.ts'
import { request } from '../../../client/core/doctor/request.ts'
import { Edge } from '../../../client/core/edge/edge.ts'
import { diagnose, type EdgeInfo } from '../../../client/core/edge/edge-info.ts'
import { obtainPass } from '../../../client/core/edge/pass-request.ts'
import { errorForEndReason } from '../../../client/core/edge/socket-error.ts'
import { TunnelTransport } from '../../../client/core/edge/tunnel.ts'
import { newIdentity } from '../../../client/core/identity/identity.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { redeemVoucher } from '../../../client/host/account.ts'
import { makeClientChallenge } from '../../../protocol/core/admission/pass-request.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import {
  BROKEN,
  encodeEvent,
  TUNNEL_SOCKETS_MAX,
  type TunnelEvent,
} from '../../../protocol/core/edge/tunnel/events.ts'
import { CLOSE_RECONNECTING } from '../../../protocol/core/wire/frame-registry.ts'

const suite = await openSuite()
const { identity } = await newIdentity(suite)
const client = { network: 'demo', identity, suite, failures: new Failures() }
const newEdge = () => new Edge(new URL('http://127.0.0.1:9/'), client)
const pass = (ms: number) => vi.advanceTimersByTimeAsync(ms)

beforeEach(() => {
  vi.useFakeTimers()
})
afterEach(() => {
  vi.useRealTimers()
  vi.unstubAllGlobals()
})

it.each([
  ['websocket', 'the first probe falls into a short fault', ['refused', 50]],
  ['websocket', 'the browser delays each probe by five seconds', [5_000, 5_000]],
  ['http', 'a proxy refuses every probe', ['refused', 'refused']],
  ['http', 'a proxy ignores every probe', [60_000, 60_000]],
] as const)('uses %s if %s', async (transport, _, answers) => {
  const edge = newEdge()
  const remaining = [...answers]
  vi.spyOn(edge, 'refreshInfo').mockResolvedValue({} as EdgeInfo)
  vi.spyOn(edge, 'openWebSocket').mockImplementation(() => {
    const socket = { onmessage() {}, onclose() {}, close() {} }
    const answer = remaining.shift()
    if (answer === 'refused') {
      setTimeout(() => socket.onclose(), 10)
    } else {
      setTimeout(() => socket.onmessage(), answer)
    }

    return socket as unknown as WebSocket
  })

  await Promise.all([diagnose(edge, 'unanswered'), pass(10_000)])
  expect(edge.tunnel ? 'http' : 'websocket').toBe(transport)
})

it.each([
  [200, '<html>'],
  [200, '{"hello":"world"}'],
  [200, ''],
  [200, 'null'],
  [403, '<html>'],
  [403, '{"blocked":true}'],
  [404, '<html>'],
])('keeps trying if another server answers with %i %s', async (status, body) => {
  vi.stubGlobal('fetch', async () => new Response(body, { status }))
  const edge = newEdge()
  await diagnose(edge, 'unanswered')

  expect(edge.infoError?.message).toContain('is not a Waypost edge')
  await expect(edge.passForRoom('lobby')).resolves.toBeTypeOf('string')
  await expect(obtainPass(edge)).rejects.toMatchObject({ code: 'edge-unreachable' })
})

it('does not blame a voucher for the answer of another server', async () => {
  vi.stubGlobal('fetch', async () => Response.json({ blocked: true }, { status: 403 }))
  const voucher = toBase64url(makeClientChallenge(Date.now(), suite.random).bytes)

  await expect(redeemVoucher(newEdge(), voucher)).rejects.toThrow('is not a Waypost edge')
})

it.each([
  [403, { message: 'Forbidden' }],
  [200, { error: null }],
])('the doctor does not mistake %i %j for the answer of an edge', async (status, body) => {
  vi.stubGlobal('fetch', async () => Response.json(body, { status }))
  const platform = { url: newEdge().url, network: 'demo', explainSilence: () => ({}) }

  const reply = await request(platform as unknown as Platform, 'health')
  expect(reply).toMatchObject({ failure: { code: 'not-an-edge' } })
})

it('does not blame the device for an error that came from the edge', () => {
  const cause = new WaypostError('edge-unreachable', 'the edge closed the connection')
  expect(errorForEndReason('no-pass', 'lobby', cause, newEdge().url)).toBe(cause)
})

it('does not hide an unexpected error during a diagnosis', async () => {
  const edge = newEdge()
  vi.spyOn(edge, 'refreshInfo').mockRejectedValue(new TypeError('a bug'))

  await expect(diagnose(edge, 'refused')).rejects.toThrow('a bug')
})

/** Returns a transport whose edge opens and closes sockets on request. */
function startTransport() {
  const streams: { write(text: string): void; readonly signal: AbortSignal }[] = []
  const posted: string[] = []
  const faults = { refusals: 0, isSilent: false }
  const emit = (key: string, event: TunnelEvent) =>
    streams[Number(key)]?.write(`data: ${encodeEvent(event)}\n`)

  const openStream = (signal: AbortSignal) =>
    new ReadableStream({
      start(controller) {
        const key = `${streams.length}`
        const write = (text: string) => controller.enqueue(utf8(text))
        const heartbeat = setInterval(() => faults.isSilent || write(':\n\n'), 3_000)
        signal.addEventListener('abort', () => clearInterval(heartbeat))
        streams.push({ write, signal })
        emit(key, faults.refusals-- > 0 ? { socket: 0, ...BROKEN } : { socket: 0, key })
      },
    })

  vi.stubGlobal('fetch', async (url: URL, { headers, body, signal }: RequestInit) => {
    if (url.pathname === '/v1/tunnels') {
      return new Response(openStream(signal as AbortSignal))
    }

    const [, key = '', number] = `${new Headers(headers).get('Authorization')}`.split(/[ .]/)
    const socket = Number(number)

    if (url.pathname === '/v1/tunnels/sockets') {
      emit(key, { socket, key })
    } else {
      posted.push(`${body}`)
      if (`${body}`.includes('"code"')) {
        emit(key, { socket, ...BROKEN })
      }
    }

    return new Response(null, { status: 204 })
  })

  const edge = newEdge()
  const webSockets = { probe: vi.fn(async () => false), onRestored: vi.fn() }
  const transport = new TunnelTransport(edge, webSockets)
  const open = () => transport.open(edge.urlOf('v1/rooms/lobby'), [])
  const openStreams = () => streams.filter(({ signal }) => !signal.aborted)

  return { open, openStreams, posted, faults, webSockets }
}

it('carries eight sockets in one stream, even if the edge refuses the first', async () => {
  const { open, openStreams, faults } = startTransport()
  faults.refusals = 1
  const sockets = Array.from({ length: 9 }, open)
  await pass(100)

  expect(sockets.filter(({ readyState }) => readyState === WebSocket.OPEN)).toHaveLength(8)
  expect(openStreams()).toHaveLength(1)

  for (const socket of sockets) {
    socket.close()
  }

  await pass(100)
  expect([openStreams().length, vi.getTimerCount()]).toEqual([0, 0])
})

it('does not pile up streams when a few of many sockets stay open', async () => {
  const { open, openStreams } = startTransport()
  for (let count = 0; count < 6 * TUNNEL_SOCKETS_MAX; count++) {
    const socket = open()
    await pass(10)

    if (count % TUNNEL_SOCKETS_MAX !== 0) {
      socket.close()
    }

    expect(openStreams().length).toBeLessThanOrEqual(2)
  }
})

it('replaces a stream that has gone silent', async () => {
  const { open, faults } = startTransport()
  const socket = open()
  await pass(30_000)
  expect(socket.readyState).toBe(WebSocket.OPEN)

  faults.isSilent = true
  await pass(9_000)
  expect(socket.readyState).toBe(WebSocket.CLOSED)
})

it('shows a socket signs of life while a long message for another one arrives', async () => {
  const { open, openStreams } = startTransport()
  const [waiting] = [open(), open()] as const
  waiting.onmessage = vi.fn()
  await pass(100)

  openStreams()[0]?.write('data: {"socket":1,"bytes":"AAAA')
  await pass(100)
  expect(waiting.onmessage).toHaveBeenCalledWith({ data: '' })
})

it('keeps probing, and sends what is queued before it gives up a working tunnel', async () => {
  const { open, openStreams, posted, webSockets } = startTransport()
  const socket = open()
  await pass(600_000)
  expect(webSockets.probe.mock.calls.length).toBeLessThan(20)

  webSockets.probe.mockImplementation(async () => {
    socket.send('first')
    socket.send('last')
    return true
  })

  await pass(64_000)

  const events = [
    { message: 'first' },
    { message: 'last' },
    { code: CLOSE_RECONNECTING, reason: '' },
  ]

  expect(posted.join('')).toBe(events.map(encodeEvent).join(''))
  expect(webSockets.onRestored).toHaveBeenCalledOnce()
  expect([openStreams().length, vi.getTimerCount()]).toEqual([0, 0])
})
