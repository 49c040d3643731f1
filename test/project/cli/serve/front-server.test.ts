// Tests the server in front of workerd with hostile clients, against a stand-in for workerd.

import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import type { FrontServerLimits } from '../../../../cli/serve/front-context.ts'
import { FrontServer } from '../../../../cli/serve/front-server.ts'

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

/** Longer than a test waits, so that no test passes merely because this time has run out. */
const LONG_LINGER_MS = 600_000

const head = (line: string, ...headers: string[]) =>
  [`${line} HTTP/1.1`, 'Host: x', ...headers, '', ''].join('\r\n')

let log: string[] = []
beforeEach(() => {
  log = []
  const warn = vi.spyOn(console, 'warn').mockImplementation((line) => log.push(line))
  return () => warn.mockRestore()
})

async function start(limits: Partial<FrontServerLimits> = {}, proxies = '') {
  const upstream: Socket[] = []
  const requests: string[] = []
  const workerd = createServer((socket) => {
    upstream.push(socket)
    socket.on('error', () => socket.destroy())
    socket.once('data', (bytes) => {
      requests.push(String(bytes))
      socket.write(ANSWERS[String(bytes).split(' ')[1] ?? ''] ?? '')
    })
  })

  await once(workerd.listen(0, '127.0.0.1'), 'listening')

  const workerdPort = (workerd.address() as AddressInfo).port
  const front = new FrontServer(workerdPort, proxies, { lingerMs: LONG_LINGER_MS, ...limits })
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

  /** Sends a request that stays unanswered, and waits until it has been forwarded. */
  async function hold(...headers: string[]) {
    const forwarded = upstream.length
    const { socket } = send(head('GET /held', ...headers))
    await until(() => upstream.length > forwarded)

    return socket
  }

  return { port, upstream, requests, send, exchange, hold }
}

const until = (isDone: () => boolean) => expect.poll(isDone, { interval: 5 }).toBe(true)

it.each([
  'Trailer: x',
  'TE: trailers',
  'Expect: 100-continue',
  'Expect: x',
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

// Some versions of Node would silently leave out the last header, which names the client.
it.each([
  ['200 headers', Array(198).fill('A: x')],
  ['200 headers in an upgrade', [...UPGRADE, ...Array(196).fill('A: x')]],
  ['1,100 headers', Array(1_098).fill('A: x')],
  ['33 kB of headers', [`A: ${'x'.repeat(33_000)}`]],
])('does not forward a request with %s', async (_, padding) => {
  const { upstream, send } = await start()
  const { socket } = send(head('GET /', ...padding, 'X-Forwarded-For: 203.0.113.7'))

  await until(() => socket.closed || upstream.length > 0)
  expect(upstream.length).toBe(0)
})

// The edge does not limit requests without an address.
it('does not forward a request whose connection was reset before its address was known', async () => {
  const { port, requests, exchange } = await start()
  const program = `
    const socket = require('node:net').connect(${port}, '127.0.0.1')
    socket.write(${JSON.stringify(head('GET /held'))}, () => socket.resetAndDestroy())`

  // The server cannot accept the connection while this call blocks.
  execFileSync(process.execPath, ['-e', program])

  await exchange(head('GET /'), '200 OK')
  expect(requests).not.toContainEqual(expect.stringContaining('cf-connecting-ip: \r\n'))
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

it('drops a client whose body becomes too large after its answer has begun', async () => {
  const { upstream, hold } = await start()
  const socket = await hold('Transfer-Encoding: chunked')
  upstream[0]?.write(OK.slice(0, -1))
  await once(socket, 'data')

  socket.write(`ffffffff\r\n${'x'.repeat(2 ** 25 + 1)}`)

  await until(() => socket.closed && upstream.every(({ closed }) => closed))
  expect(log).toEqual([expect.stringContaining('larger than 32 MiB')])
})

// A queued chunk takes hundreds of bytes of memory, however small it is.
it('joins the tiny chunks of a body', async () => {
  const { upstream, requests, hold } = await start()
  const socket = await hold('Transfer-Encoding: chunked')
  await until(() => requests.length > 0)

  let body = ''
  upstream[0]?.on('data', (bytes) => {
    body += bytes
  })

  socket.write('1\r\nw\r\n')
  await until(() => body.includes('w'))

  const large = `30000\r\n${'y'.repeat(0x30000)}\r\n`
  socket.write(`${'1\r\nx\r\n'.repeat(5_000)}${large}1\r\nz\r\n0\r\n\r\n`)
  await until(() => body.endsWith('\r\n0\r\n\r\n'))

  const chunks = body.match(/[w-z]+/g) ?? []
  expect(chunks.join('')).toBe(`w${'x'.repeat(5_000)}${'y'.repeat(0x30000)}z`)
  expect(chunks.length).toBeLessThan(200)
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

it("limits the total of an address's WebSockets, and no other address's", async () => {
  const { send, exchange, upstream } = await start({ socketsPerAddressMax: 1 }, '127.0.0.1')
  const from = (address: string) => head('GET /socket', `X-Forwarded-For: ${address}`, ...UPGRADE)
  const first = await exchange(from('192.0.2.1'), '101')

  const refused = send(from('192.0.2.1'))
  await until(() => refused.socket.closed)
  expect([refused.received, log]).toEqual(['', [expect.stringContaining('too many')]])

  first.socket.resetAndDestroy()
  await until(() => upstream.every(({ closed }) => closed))
  await exchange(from('192.0.2.1'), '101')
  await exchange(from('192.0.2.2'), '101')
})

it('closes empty connections rather than requests and upgrades in progress', async () => {
  const { send, hold } = await start({ httpConnectionsMax: 5 })
  const busy = [await hold(), await hold(...UPGRADE)]

  const empty = Array.from({ length: 10 }, () => send('').socket)

  await until(() => [...busy, ...empty].filter(({ closed }) => closed).length === 7)
  expect(busy.map(({ closed }) => closed)).toEqual([false, false])
})

it.each([
  ['the address with the most', '127.0.0.1', ['192.0.2.1, 192.0.2.2', '192.0.2.2'], 1],
  ['the IPv6 range with the most', '127.0.0.1', ['2001:db8::1', '2001:db8:0:1::2'], 1],
  ['a stranger who forges addresses', '', ['192.0.2.2', '192.0.2.2'], 0],
])('closes the oldest request of %s', async (_, proxies, addresses, expected) => {
  const { send, hold } = await start({ httpConnectionsMax: 3 }, proxies)
  const busy: Socket[] = []

  for (const address of ['192.0.2.1', ...addresses]) {
    busy.push(await hold(`X-Forwarded-For: ${address}`))
  }

  send('')

  await until(() => busy.some(({ closed }) => closed))
  expect(busy.findIndex(({ closed }) => closed)).toBe(expected)
})

it('drops a client that does not read its answer', async () => {
  const { upstream, hold } = await start({ unreadMs: 10 })
  const socket = await hold()
  socket.pause()

  upstream[0]?.write(`HTTP/1.1 200 OK\r\n\r\n${'x'.repeat(2 ** 25)}`)

  await until(() => upstream.every(({ closed }) => closed))
  expect(log).toEqual([expect.stringContaining('did not read')])
  socket.destroy()
})

it('releases both connections if a client leaves before its upgrade is answered', async () => {
  const { upstream, send } = await start()
  const { socket } = send(head('GET /held', ...UPGRADE))
  await until(() => upstream.length > 0)

  socket.end()
  await until(() => socket.closed && upstream.every(({ closed }) => closed))
})

it('refuses to start with an invalid list of trusted proxies', () => {
  expect(() => new FrontServer(1, '10.0.0.1, my-proxy')).toThrow('is not a list of IP addresses')
})
