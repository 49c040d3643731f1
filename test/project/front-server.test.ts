// Tests the server in front of workerd with hostile clients, against a stand-in for workerd.

import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { FrontServer, type FrontServerLimits } from '../../cli/front-server.ts'

const UPGRADE = ['Connection: Upgrade', 'Upgrade: websocket']
const OK = 'HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok'
/** What the stand-in answers for each path. It leaves other requests unanswered. */
const ANSWERS: Readonly<Record<string, string>> = {
  '/': OK,
  '/socket': `HTTP/1.1 101 Switching Protocols\r\n${UPGRADE.join('\r\n')}\r\n\r\n`,
  '/trailer': OK.replace('\r\n', '\r\nTrailer: x\r\n'),
  '/bad-status': OK.replace('200', '099'),
  '/garbage': 'garbage\r\n\r\n',
}

const head = (line: string, ...headers: string[]) =>
  [`${line} HTTP/1.1`, 'Host: x', ...headers, '', ''].join('\r\n')

let log: string[] = []
beforeEach(() => {
  log = []
  const warn = vi.spyOn(console, 'warn').mockImplementation((line) => log.push(line))
  return () => warn.mockRestore()
})

async function start(limits: Partial<FrontServerLimits> = {}) {
  const upstream: Socket[] = []
  const workerd = createServer((socket) => {
    upstream.push(socket)
    socket.on('error', () => socket.destroy())
    socket.once('data', (bytes) => socket.write(ANSWERS[String(bytes).split(' ')[1] ?? ''] ?? ''))
  })
  await once(workerd.listen(0, '127.0.0.1'), 'listening')

  const front = new FrontServer((workerd.address() as AddressInfo).port, limits)
  const port = await front.listen('127.0.0.1:0')
  onTestFinished(() => {
    front.close()
    workerd.close()
  })

  function send(text: string) {
    const socket = connect(port, '127.0.0.1')
    const client = { socket, received: '' }
    socket.on('data', (bytes) => {
      client.received += bytes
    })
    socket.on('error', () => socket.destroy())
    socket.write(text)
    return client
  }

  async function exchange(text: string, expected: string) {
    const client = send(text)
    await until(() => client.received.includes(expected))
    return client
  }

  return { upstream, send, exchange }
}

const until = (isDone: () => boolean) =>
  expect.poll(isDone, { interval: 5, timeout: 3_000 }).toBe(true)

it.each([
  'Trailer: x',
  'TE: trailers',
  'Expect: 100-continue',
  'Keep-Alive: x',
  'Proxy-Connection: x',
  'Set-Cookie: a\r\nSet-Cookie: b',
  '__proto__: x',
  'X: \u00ff',
])('forwards requests with the header %j', async (header) => {
  const { exchange } = await start()

  await exchange(head('GET /', header), '200 OK')
  await exchange(`${head('POST /', header, 'Content-Length: 1')}x`, '200 OK')
  await exchange(head('GET /socket', header, ...UPGRADE), '101')
})

it('survives odd answers, and logs each kind of failure only once', async () => {
  const { send, exchange } = await start()
  await exchange(head('GET /trailer'), '200 OK')

  for (let count = 0; count < 3; count++) {
    await exchange(head('GET /garbage'), '502')
    const { socket } = send(head('GET /bad-status'))
    await until(() => socket.closed)
  }

  expect(log).toEqual([expect.stringContaining('Parse Error'), expect.stringContaining('99')])
})

it('forwards pipelined requests one at a time', async () => {
  const { upstream, send, exchange } = await start()
  const client = send(head('GET /held') + head('GET /'))
  await until(() => upstream.length > 0)
  await exchange(head('GET /'), '200 OK')
  expect(upstream).toHaveLength(2)

  upstream[0]?.write(OK)
  await until(() => client.received.split('200 OK').length === 3)
})

it.each([
  ['many requests', head('GET /held').repeat(100)],
  ['an upgrade', head('GET /held') + head('GET /socket', ...UPGRADE)],
])('drops a client that pipelines %s', async (_, text) => {
  const { upstream, send } = await start()
  const { socket } = send(text)

  await until(() => socket.closed && upstream.every(({ closed }) => closed))
  expect(upstream.length).toBeLessThanOrEqual(1)
  expect(log).toEqual([expect.stringContaining('pipelined')])
})

it('closes a connection whose body is still unfinished after the answer', async () => {
  const { exchange } = await start({ lingerMs: 10 })
  const finished = await exchange(`${head('POST /', 'Content-Length: 1')}x`, '200 OK')
  const unfinished = await exchange(head('POST /', 'Content-Length: 1'), '200 OK')

  await until(() => unfinished.socket.closed)
  expect(finished.socket.closed).toBe(false)
})

it('makes room by closing the HTTP connection with the oldest request', async () => {
  const { exchange } = await start({ httpConnectionsMax: 2 })
  const webSocket = await exchange(head('GET /socket', ...UPGRADE), '101')
  const active = await exchange(head('GET /'), '200 OK')
  const idle = await exchange(head('GET /'), '200 OK')
  active.socket.write(head('GET /garbage'))
  await until(() => active.received.includes('502'))

  await exchange(head('GET /'), '200 OK')

  await until(() => idle.socket.closed)
  expect([webSocket.socket.closed, active.socket.closed]).toEqual([false, false])
})

it('releases both connections if a client leaves before its upgrade is answered', async () => {
  const { upstream, send } = await start()
  const { socket } = send(head('GET /held', ...UPGRADE))
  await until(() => upstream.length > 0)

  socket.end()
  await until(() => socket.closed && upstream.every(({ closed }) => closed))
})
