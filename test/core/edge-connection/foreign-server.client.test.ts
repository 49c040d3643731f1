// Tests clients against broken edges and against servers that are not an edge at all. A join must
// reject in time, with an error that explains the problem.

import { createHash } from 'node:crypto'
import { createServer, type IncomingMessage, type RequestListener, type Server } from 'node:http'
import type { Duplex } from 'node:stream'
import { afterEach, describe, expect, it } from 'vitest'
import type { RoomOptions } from '../../../client/index.ts'
import { PROOF_OF_WORK_PUZZLES, SCOPE } from '../../../protocol/core/admission/limits.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import {
  CLOSE_CODE_BASE,
  REFUSAL,
  SUBPROTOCOL,
  WIRE_VERSION,
} from '../../../protocol/core/wire/frame-registry.ts'
import { offeredPass } from '../../../protocol/rooms/upgrade-headers.ts'
import { codeOf, openClient } from '../../support/clients/clients.ts'
import { passFor, subjectOfRequest } from '../../support/clients/passes.ts'
import { reportOf } from '../../support/clients/report.ts'

const servers: Server[] = []
afterEach(() => {
  for (const server of servers.splice(0)) {
    server.closeAllConnections()
    server.close()
  }
})

async function serves(
  listener: RequestListener,
  onUpgrade?: (request: IncomingMessage, socket: Duplex) => void,
): Promise<string> {
  const server = createServer(listener)
  if (onUpgrade !== undefined) {
    server.on('upgrade', onUpgrade)
  }

  servers.push(server)
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const address = server.address()

  return `http://127.0.0.1:${typeof address === 'object' && address !== null ? address.port : 0}`
}

const answers = (status: number, body: string) =>
  serves((_, response) => response.writeHead(status).end(body))
const bootstrap = (wire: number, challenge?: string) =>
  JSON.stringify({
    version: { software: '1', wire },
    network: 'default',
    iceServers: [],
    challenge,
    limits: {},
  })

async function bytesOf(request: IncomingMessage): Promise<Uint8Array> {
  const chunks: Buffer[] = []
  for await (const chunk of request) {
    chunks.push(chunk as Buffer)
  }

  return Buffer.concat(chunks)
}

/** Starts an edge that issues passes but has no rooms. */
function withoutRooms(
  onUpgrade?: (request: IncomingMessage, socket: Duplex) => void,
): Promise<string> {
  const challenge = new Uint8Array(32)
  challenge.set([SCOPE.pass, 1, PROOF_OF_WORK_PUZZLES], 4)
  new DataView(challenge.buffer).setUint32(0, Date.now() / 1_000)

  return serves(async (request, response) => {
    if (request.url?.startsWith('/v1/rooms/')) {
      return response.writeHead(404).end()
    }

    if (request.method !== 'POST') {
      return response.end(bootstrap(WIRE_VERSION, toBase64url(challenge)))
    }

    const subject = await subjectOfRequest(await bytesOf(request))
    return response.end(JSON.stringify({ pass: await passFor(subject) }))
  }, onUpgrade)
}

async function joinErrorAt(url: string, options: RoomOptions<object> = {}): Promise<unknown> {
  const waypost = await openClient(url)
  return waypost.room('lobby', options).ready.catch((error: unknown) => error)
}

describe('join', () => {
  it('rejects as not-allowed if the edge refuses the client', async () => {
    const url = await answers(403, '{"error":{"message":"keep out"}}')
    expect(await joinErrorAt(url)).toMatchObject({
      code: 'not-allowed',
      message: expect.stringContaining('keep out'),
    })
  })

  it('rejects as version-mismatch if the edge has another protocol version', async () => {
    const url = await answers(200, bootstrap(WIRE_VERSION + 1))
    expect(await joinErrorAt(url)).toMatchObject({ code: 'version-mismatch' })
  })

  it.each([
    ['no server is listening', async () => 'http://127.0.0.1:9', 'no answer from'],
    ['another server answers', () => answers(200, '<html>'), 'is not a Waypost edge'],
    ['the edge keeps returning errors', () => answers(503, ''), 'answers with status 503'],
    [
      'the response never ends',
      () => serves((_, response) => response.writeHead(200).write('{')),
      'could not connect to',
    ],
  ])('rejects with edge-unreachable and names the cause when %s', async (_, start, cause) => {
    const url = await start()
    expect(await joinErrorAt(url, { timeoutMs: 1_500 })).toMatchObject({
      code: 'edge-unreachable',
      message: expect.stringContaining(cause),
    })
  })

  it('rejects with `aborted`, and uses the signal’s reason as the cause', async () => {
    const abort = new AbortController()
    setImmediate(() => abort.abort(new Error('enough')))
    const error = await joinErrorAt('http://127.0.0.1:9', { signal: abort.signal })
    expect(error).toMatchObject({ code: 'aborted', cause: { message: 'enough' } })
  })

  it('rejects as edge-unreachable after its timeout if the edge has no rooms', async () => {
    const waypost = await openClient(await withoutRooms())
    const joining = codeOf(waypost.room('lobby', { timeoutMs: 300 }).ready)

    // Timers fire in order, however late a busy machine runs them.
    const late = new Promise((resolve) => setTimeout(resolve, 2_000, 'still joining'))
    expect(await Promise.race([joining, late])).toBe('edge-unreachable')
    expect(reportOf(waypost).rooms).toEqual([])
  })

  it.each([
    ['pass-forged', 3],
    ['pass-expired', 3],
    ['pass-foreign', 1],
    ['pass-malformed', 1],
  ] as const)(
    'rejects with not-allowed if the edge keeps refusing with %s, after trying %i passes',
    async (refusal, shown) => {
      const passes: unknown[] = []
      const url = await withoutRooms((request, socket) => {
        passes.push(offeredPass(request.headers['sec-websocket-protocol']))
        const key = `${request.headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`
        socket.write(
          'HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n' +
            `Sec-WebSocket-Accept: ${createHash('sha1').update(key).digest('base64')}\r\n` +
            `Sec-WebSocket-Protocol: ${SUBPROTOCOL}\r\n\r\n`,
        )

        const code = Buffer.alloc(2)
        code.writeUInt16BE(CLOSE_CODE_BASE + REFUSAL[refusal])
        socket.end(Buffer.concat([Buffer.of(0x88, 2), code]))
      })

      const waypost = await openClient(url)
      const error = await waypost.room('lobby').ready.catch((each: unknown) => each)
      expect(error).toMatchObject({
        code: 'not-allowed',
        message: expect.stringContaining('pass-'),
      })
      expect(passes.map((pass) => typeof pass)).toEqual(
        Array.from({ length: shown }, () => 'string'),
      )
    },
  )

  it('can be aborted without aborting other calls for the same room', async () => {
    const waypost = await openClient(await withoutRooms())
    const abort = new AbortController()
    const aborted = codeOf(waypost.room('lobby', { timeoutMs: 1_000, signal: abort.signal }).ready)
    const waiting = codeOf(waypost.room('lobby', { timeoutMs: 1_500 }).ready)
    abort.abort()
    expect(await aborted).toBe('aborted')
    expect(reportOf(waypost).rooms.length).toBe(1)
    expect(await waiting).toBe('edge-unreachable')
  })

  it('leaves the room when all of its handles are aborted', async () => {
    const waypost = await openClient(await withoutRooms())
    const aborts = [new AbortController(), new AbortController()]
    const waiting = aborts.map(({ signal }) => codeOf(waypost.room('lobby', { signal }).ready))

    for (const abort of aborts) {
      abort.abort()
    }

    expect(await Promise.all(waiting)).toEqual(['aborted', 'aborted'])
    expect(reportOf(waypost).rooms).toEqual([])
  })

  it('rejects as closed when the client closes', async () => {
    const waypost = await openClient(await withoutRooms())
    const joining = codeOf(waypost.room('lobby').ready)
    await waypost.close()
    expect(await joining).toBe('closed')
    expect(await codeOf(waypost.room('lobby').ready)).toBe('closed')
  })
})
