// Tests the tunnel routes, mostly with clients that misbehave.

import { expect, it } from 'vitest'
import {
  decodeEvent,
  encodeEvent,
  GOODBYE,
  LineSplitter,
  TUNNEL_ADMISSION_PERIOD_MS,
  TUNNEL_EVENT_LENGTH_MAX,
  TUNNEL_POST_LENGTH_MAX,
  TUNNEL_SOCKETS_MAX,
  TUNNELS_BUFFERED_MAX,
  type TunnelEvent,
} from '../../../protocol/core/edge/tunnel/events.ts'
import {
  CLOSE_NORMAL,
  CLOSE_RECONNECTING,
  KEEP_ALIVE_PING,
  KEEP_ALIVE_PONG,
} from '../../../protocol/core/wire/frame-registry.ts'
import { Tunnel } from '../../../workers/routing/tunnel.ts'
import { askWith, deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import { fetchDescribed } from '../../support/edge/openapi-response.ts'
import { fetchEdge, ORIGIN } from '../../support/edge/request.ts'
import { createJoinFrame } from '../../support/edge/socket.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'

/**
 * Returns a function that reads events until one matches a predicate. That function returns
 * undefined when the stream ends.
 */
function readerOf(stream: ReadableStream | null) {
  const reader = (stream as ReadableStream).pipeThrough(new TextDecoderStream()).getReader()
  const splitter = new LineSplitter()
  const lines: string[] = []

  return async (wanted: (event: TunnelEvent) => boolean) => {
    for (;;) {
      while (lines.length > 0) {
        const event = decodeEvent((lines.shift() as string).slice('data: '.length))
        if (event !== undefined && wanted(event)) {
          return event
        }
      }

      const { value, done } = await reader.read()
      if (done) {
        return undefined
      }

      lines.push(...splitter.push(value))
    }
  }
}

async function open(room: string, subprotocols?: readonly string[], headers = {}) {
  const body = JSON.stringify({
    path: `v1/rooms/${room}`,
    subprotocols: subprotocols ?? (await createSubprotocols(createJoinFrame())),
  })

  return readerOf(
    (await fetchDescribed(`${ORIGIN}/v1/tunnels`, { method: 'POST', body, headers })).body,
  )
}

async function join(room: string) {
  const next = await open(room)
  const { key } = (await next((event) => 'key' in event)) as { key: string }
  return { next, key }
}

const post = async (key: string, body: string, socket: number | string = 0) =>
  (
    await fetchEdge('/v1/tunnels/events', {
      method: 'POST',
      body,
      headers: { Authorization: `Bearer ${key}.${socket}` },
    })
  ).status
const isClose = (event: TunnelEvent) => 'code' in event

async function addSocket(key: string, socket: number, path: string, headers = {}) {
  await fetchDescribed(`${ORIGIN}/v1/tunnels/sockets`, {
    method: 'POST',
    body: JSON.stringify({ path, subprotocols: await createSubprotocols(createJoinFrame()) }),
    headers: { ...headers, Authorization: `Bearer ${key}.${socket}` },
  })
}

it('a tunnel carries several sockets, and ends with the last one', async () => {
  const { next, key } = await join('first')
  await addSocket(key, 1, 'v1/rooms/second')
  await next((event) => 'key' in event && event.socket === 1)

  await post(key, encodeEvent({ code: CLOSE_NORMAL, reason: '' }))
  expect(await next(isClose)).toMatchObject({ socket: 0 })

  await post(key, encodeEvent({ message: KEEP_ALIVE_PING }), 1)
  const pong = await next((event) => 'message' in event && event.message === KEEP_ALIVE_PONG)
  expect(pong).toMatchObject({ socket: 1 })

  await post(key, encodeEvent({ code: CLOSE_NORMAL, reason: '' }), 1)
  expect(await next(() => false)).toBe(undefined)
})

it('one goodbye closes all sockets of a tunnel', async () => {
  const { next, key } = await join('one')
  await addSocket(key, 1, 'v1/rooms/other')
  await next((event) => 'key' in event)

  expect(await post(key, '\n', GOODBYE)).toBe(204)
  expect(await next(() => false)).toBe(undefined)
})

it('a key stops working when a deploy changes who is admitted', async () => {
  const { key } = await join('outdated')
  expect(await deployedWith({ AGREEMENT_ROOMS: 'changed' }, () => post(key, '\n'))).toBe(410)
})

it('an old tunnel opens no more sockets', async () => {
  const clock = freezeClock()
  const { next, key } = await join('old')
  clock.advance(TUNNEL_ADMISSION_PERIOD_MS + 1)

  await addSocket(key, 1, 'v1/rooms/late')
  expect(await next((event) => event.socket === 1)).toBe(undefined)
})

it('a later socket is admitted by the headers of its own request', async () => {
  await deployedWith({ SOCKETS_PER_ADDRESS_MAX: 1 }, async () => {
    const headers = { 'CF-Connecting-IP': '203.0.113.78' }
    await open('taken', undefined, headers)
    const { next, key } = await join('elsewhere')

    await addSocket(key, 1, 'v1/rooms/taken', headers)
    expect(await next(isClose)).toMatchObject({
      socket: 1,
      reason: expect.stringMatching(/^edge-busy/),
    })
  })
})

it('a tunnel ends if its client opens too many sockets, even under one number', async () => {
  const { next, key } = await join('greedy')
  for (let count = 1; count <= TUNNEL_SOCKETS_MAX; count++) {
    await addSocket(key, 1, 'v1/nothing')
    expect((await next(isClose))?.socket).toBe(count < TUNNEL_SOCKETS_MAX ? 1 : undefined)
  }
})

it.each([
  [1000, CLOSE_NORMAL],
  [1001, CLOSE_RECONNECTING],
  [CLOSE_RECONNECTING, CLOSE_RECONNECTING],
  ['an abandoned stream', CLOSE_RECONNECTING],
  ['a goodbye', CLOSE_NORMAL],
  ['a lost inbox', CLOSE_RECONNECTING],
] as const)('only an explicit leave reaches the room: %s becomes %i', async (end, expected) => {
  const [room, inbox] = [new WebSocketPair(), new WebSocketPair()]
  for (const pair of [room, inbox]) {
    pair[1].accept()
  }

  const tunnel = new Tunnel(room[0], {
    inbox: inbox[0],
    key: '',
    connect: async () => null,
    waitUntil: () => {},
  })

  const closed = new Promise<CloseEvent>((resolve) => room[1].addEventListener('close', resolve))

  if (end === 'an abandoned stream') {
    await tunnel.events.cancel()
  } else if (end === 'a goodbye') {
    await tunnel.events.cancel()
    inbox[1].send(JSON.stringify({ kind: 'goodbye' }))
  } else if (end === 'a lost inbox') {
    inbox[1].close(CLOSE_NORMAL)
  } else {
    inbox[1].send(
      JSON.stringify({ kind: 'events', socket: 0, text: encodeEvent({ code: end, reason: '' }) }),
    )
  }

  expect((await closed).code).toBe(expected)
})

it('a tunnel event can be split across two requests', async () => {
  const { next, key } = await join('split')
  const ping = encodeEvent({ message: KEEP_ALIVE_PING })
  expect([await post(key, ping.slice(0, 5)), await post(key, ping.slice(5))]).toEqual([204, 204])
  expect(
    await next((event) => 'message' in event && event.message === KEEP_ALIVE_PONG),
  ).toBeDefined()
})

it('a tunnel answers many pings in one request with a single pong', async () => {
  const { next, key } = await join('pings')
  const isPong = (event: TunnelEvent) => 'message' in event && event.message === KEEP_ALIVE_PONG
  await post(key, encodeEvent({ message: KEEP_ALIVE_PING }).repeat(1_000))
  await next(isPong)
  await post(key, encodeEvent({ code: 1000, reason: '' }))
  expect(await next(isPong)).toBe(undefined)
})

it('a tunnel goes through the same admission checks as a WebSocket, and gets no key if it is refused', async () => {
  const next = await open('refused', ['other'])
  expect(await next((event) => !('message' in event))).toMatchObject({ reason: 'version-mismatch' })
})

it('a tunnel counts against the limit of sockets from one address', async () => {
  await deployedWith({ SOCKETS_PER_ADDRESS_MAX: 1 }, async () => {
    const headers = { 'CF-Connecting-IP': '203.0.113.77' }
    await open('crowded', undefined, headers)
    expect(await (await open('crowded', undefined, headers))(isClose)).toMatchObject({
      reason: expect.stringMatching(/^edge-busy/),
    })
  })
})

it.each([
  'no json',
  '{"path":"v1/rooms/a"}',
  '{"path":"v1/../compat/y-webrtc","subprotocols":[]}',
  '{"path":"v1/bootstrap","subprotocols":[]}',
  '{"path":"v1/rooms/a","subprotocols":["a\\nb"]}',
])('refuses to open a tunnel with the malformed request %s', async (body) => {
  expect((await fetchEdge('/v1/tunnels', { method: 'POST', body })).body.error.code).toBe(
    'malformed',
  )
})

it('a tunnel refuses a forged key', async () => {
  const { key } = await join('forged')
  const forged = ['', key.slice(0, 36), `${key.slice(0, 37)}${'A'.repeat(43)}`]
  for (const each of forged) {
    expect(await post(each, '\n')).toBe(410)
  }
})

/** Posts a body that never ends, so the edge can respond only if it does not wait for the body. */
async function postUnfinished(headers: Record<string, string>) {
  const body = new ReadableStream({ start: (controller) => controller.enqueue(Uint8Array.of(10)) })
  return (await askWith({}, `${ORIGIN}/v1/tunnels/events`, { method: 'POST', body, headers }))
    .status
}

it('a tunnel refuses a forged key without reading the body', async () => {
  expect(
    await postUnfinished({ Authorization: `Bearer ${crypto.randomUUID()}.${'A'.repeat(43)}.0` }),
  ).toBe(410)
})

it('a tunnel refuses an excessive Content-Length without reading the body', async () => {
  const { key } = await join('declared')
  const headers = {
    Authorization: `Bearer ${key}.0`,
    'Content-Length': String(TUNNEL_POST_LENGTH_MAX + 1),
  }
  expect(await postUnfinished(headers)).toBe(413)
})

it('a tunnel is closed after a malformed or oversized event', async () => {
  const [malformed, endless] = [await join('hostile'), await join('hostile')]
  await post(malformed.key, '{"bytes":"!"}\n')
  expect(await malformed.next(isClose)).toMatchObject({ code: 1006 })
  await expect.poll(() => post(malformed.key, '\n')).toBe(410)

  for (let sent = 0; sent <= TUNNEL_EVENT_LENGTH_MAX; sent += TUNNEL_POST_LENGTH_MAX) {
    await post(endless.key, 'x'.repeat(TUNNEL_POST_LENGTH_MAX))
  }

  expect(await endless.next(isClose)).toMatchObject({ code: 1006 })
})

it('a tunnel is closed if its client stops reading, and stays open if the client keeps reading', async () => {
  const [slow, fast] = [new WebSocketPair(), new WebSocketPair()]
  for (const pair of [slow, fast]) {
    pair[1].accept()
  }

  const newHost = () => {
    const inbox = new WebSocketPair()
    inbox[1].accept()
    return { inbox: inbox[0], key: 'key', connect: async () => null, waitUntil: () => {} }
  }

  new Tunnel(slow[0], newHost())
  const next = readerOf(new Tunnel(fast[0], newHost()).events)
  expect(await next(() => true)).toEqual({ socket: 0, key: 'key' })

  const closed = new Promise((resolve) => slow[1].addEventListener('close', resolve))
  const message = 'x'.repeat(TUNNELS_BUFFERED_MAX / 32)

  for (let sent = 0; sent <= 32; sent++) {
    slow[1].send(message)
    fast[1].send('small')
    expect(await next(() => true)).toEqual({ socket: 0, message: 'small' })
  }

  await closed
})
