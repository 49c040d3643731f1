// Tests the traces and logs of an edge, with real workerd and real HTTP. The test acts as the trace
// collector. It also checks that no trace or log line contains a pass, a token or a peer id.

import { once } from 'node:events'
import { createServer, type IncomingHttpHeaders, type Server } from 'node:http'
import { type AddressInfo, connect as connectTo } from 'node:net'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { TRACE_SPANS_MAX, TRACED_PER_SECOND } from '../../../../protocol/core/edge/trace.ts'
import { peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import { connect } from '../../../support/clients/connect.ts'
import { NodeMember, newJoin, roomUrl } from '../../../support/clients/node-member.ts'
import { createSubprotocols, passFor } from '../../../support/clients/passes.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

interface Span {
  readonly traceId: string
  readonly spanId: string
  readonly parentSpanId?: string
  readonly name: string
  readonly kind: number
  readonly startTimeUnixNano: string
  readonly endTimeUnixNano: string
  readonly attributes: readonly { readonly key: string; readonly value: Record<string, string> }[]
  readonly status: { readonly code: number }
}

interface Export {
  readonly headers: IncomingHttpHeaders
  readonly text: string
  readonly spans: readonly Span[]
}

const TOKEN = 'admin-token-'.padEnd(43, 'A')
const SERVICE_KEY = 'service-key-0123456789abcdef'
const COLLECTOR_KEY = 'collector-key-0123456789abcdef'

/**
 * The exports that the collector has received. The collector responds with an empty object and
 * status 200, as the specification requires, unless a test sets another status.
 */
const exports: Export[] = []
let status = 200
const collector: Server = createServer((request, response) => {
  const chunks: Buffer[] = []
  request.on('data', (chunk: Buffer) => chunks.push(chunk))
  request.on('end', () => {
    const text = Buffer.concat(chunks).toString()
    exports.push({ headers: request.headers, text, spans: spansOf(text) })
    response
      .writeHead(status, { 'Content-Type': 'application/json', Location: 'https://example.com/' })
      .end('{}')
  })
})

let log = ''
let edge: LocalEdge
const vars = (sample: number) => ({
  ADMIN_TOKEN: TOKEN,
  TRACE_SAMPLE: sample,
  TRACE_COLLECTOR: `http://127.0.0.1:${(collector.address() as AddressInfo).port}/v1/traces`,
  TRACE_HEADERS: JSON.stringify({ Authorization: `Bearer ${COLLECTOR_KEY}` }),
})

beforeAll(async () => {
  collector.listen(0, '127.0.0.1')
  await once(collector, 'listening')
  edge = await LocalEdge.start({
    vars: vars(1),
    onLog: (text) => {
      log += text
    },
  })
})
afterAll(async () => {
  await edge.stop()
  collector.close()
})

/**
 * Parses the body of an export, and checks that it is an ExportTraceServiceRequest in OTLP’s JSON
 * encoding.
 */
function spansOf(text: string): readonly Span[] {
  const { resourceSpans, ...rest } = JSON.parse(text)
  expect(rest).toEqual({})
  return resourceSpans.flatMap(
    ({ resource, scopeSpans }: { resource: unknown; scopeSpans: unknown[] }) => {
      expect(resource).toEqual({ attributes: expect.any(Array) })
      return scopeSpans.flatMap((scoped) => (scoped as { spans: readonly Span[] }).spans)
    },
  )
}

function expectSound(span: Span): void {
  expect(span.traceId).toMatch(/^[0-9a-f]{32}$/)
  expect(span.spanId).toMatch(/^[0-9a-f]{16}$/)
  expect([1, 2, 3, 4, 5]).toContain(span.kind)
  expect([0, 1, 2]).toContain(span.status.code)

  for (const time of [span.startTimeUnixNano, span.endTimeUnixNano]) {
    expect(time).toMatch(/^\d{19}$/)
  }

  expect(BigInt(span.endTimeUnixNano) >= BigInt(span.startTimeUnixNano)).toBe(true)

  for (const { key, value } of span.attributes) {
    expect(key).toMatch(/^[a-z][a-z_.]+$/)
    expect(Object.keys(value)).toHaveLength(1)
    expect(Object.keys(value)[0]).toMatch(/^(stringValue|intValue)$/)
  }
}

async function spansOfTrace(traceId: string, least: number): Promise<readonly Span[]> {
  const found = () =>
    exports.flatMap(({ spans }) => spans).filter((span) => span.traceId === traceId)
  await expect.poll(() => found().length).toBeGreaterThanOrEqual(least)
  return found()
}

const newTrace = () => crypto.randomUUID().replaceAll('-', '')
const PARENT = '00f067aa0ba902b7'

describe('a traced request', () => {
  it('is exported as part of the client’s trace, with spans for all calls and objects', async () => {
    const traceId = newTrace()
    const headers = { traceparent: `00-${traceId}-${PARENT}-01`, Authorization: `Bearer ${TOKEN}` }
    const { objects } = (await (await fetch(`${edge.url}/health`, { headers })).json()) as {
      objects: object
    }
    const classes = Object.keys(objects).sort()

    // In addition to probing each class, the route calls the ServiceObject for these.
    const services = ['the verdict', 'the audit']
    const spans = await spansOfTrace(traceId, 1 + 2 * (services.length + classes.length))
    for (const span of spans) {
      expectSound(span)
    }

    const [own, ...rest] = spans
    const [calls, work] = [3, 2].map((kind) => rest.filter((span) => span.kind === kind)) as [
      Span[],
      Span[],
    ]
    expect(own).toMatchObject({
      name: 'GET /health',
      kind: 2,
      parentSpanId: PARENT,
      status: { code: 0 },
    })

    expect(calls.map(({ name }) => name).sort()).toEqual(
      [
        ...classes.map((name) => `${name}.probe`),
        ...services.map(() => 'ServiceObject.run'),
      ].sort(),
    )

    for (const { parentSpanId } of calls) {
      expect(parentSpanId).toBe(own?.spanId)
    }

    expect(work.map(({ name }) => name).sort()).toEqual(
      [
        ...classes.map((name) => `${name} handles probe`),
        ...services.map(() => 'ServiceObject handles run'),
      ].sort(),
    )

    expect(new Set(work.map(({ parentSpanId }) => parentSpanId))).toEqual(
      new Set(calls.map(({ spanId }) => spanId)),
    )
    const { headers: sent } = exports.find(({ text }) => text.includes(traceId)) as Export
    expect(sent.authorization).toBe(`Bearer ${COLLECTOR_KEY}`)
    expect(sent['content-type']).toBe('application/json')
    expect(exports.filter(({ text }) => text.includes(traceId))).toHaveLength(1)
  })

  it('continues its trace in the Durable Object that accepts the socket', async () => {
    const [join, traceId] = [newJoin(), newTrace()]

    // Node's WebSocket accepts headers, unlike a browser's.
    const options = {
      protocols: await createSubprotocols(join),
      headers: { traceparent: `00-${traceId}-${PARENT}-01` },
    }
    const socket = new WebSocket(roomUrl(edge.url, 'traced'), options as never)
    await new NodeMember(socket).next('welcome')
    socket.close()
    const spans = await spansOfTrace(traceId, 3)
    for (const span of spans) {
      expectSound(span)
    }

    const named = (name: string) => spans.find((span) => span.name === name)
    const [own, call, object] = [
      'GET /v1/rooms/:room',
      'SignalingRoom.fetch',
      'SignalingRoom accepts a socket',
    ].map(named)

    expect([own?.parentSpanId, call?.parentSpanId, object?.parentSpanId]).toEqual([
      PARENT,
      own?.spanId,
      call?.spanId,
    ])
  })

  it('belongs to the application’s trace for as long as the application provides a traceparent', async () => {
    const traceId = newTrace()
    let traceparent: string | undefined = `00-${traceId}-${PARENT}-01`
    const waypost = await connect(edge.url, {
      network: 'client-traced',
      relayOnly: true,
      traceparent: () => traceparent,
    })

    try {
      await waypost.room('lobby').ready
      const spans = await spansOfTrace(traceId, 2)
      const ofClient = spans
        .filter(({ parentSpanId }) => parentSpanId === PARENT)
        .map(({ name }) => name)
      expect(ofClient).toContain('GET /v1/rooms/:room')
      expect(spans.map(({ name }) => name)).toContain('SignalingRoom accepts a socket')
      traceparent = undefined
      await waypost.room('annex').ready

      // The collector receives spans in order. Once this marker request's span has arrived, any
      // spans from the second join would have arrived too.
      const last = newTrace()
      await fetch(`${edge.url}/health`, { headers: { traceparent: `00-${last}-${PARENT}-01` } })
      await spansOfTrace(last, 1)
      const rooms = exports.flatMap(({ spans }) => spans).filter((span) => span.traceId === traceId)
      expect(rooms.filter(({ name }) => name === 'GET /v1/rooms/:room')).toHaveLength(1)
    } finally {
      await waypost.close()
    }
  })

  it('is exported at a limited rate, and a failing collector does not cause requests to fail', async () => {
    /**
     * Counts the exports that the collector refused (`failed`). `all` also includes the exports
     * that were dropped because too many were in progress.
     */
    const countExports = async () => {
      const metrics = await fetch(`${edge.url}/metrics`, {
        headers: { Authorization: `Bearer ${TOKEN}` },
      })
      const text = await metrics.text()
      const [failed = 0, dropped = 0] = ['failed', 'dropped'].map((outcome) =>
        Number(
          new RegExp(`trace_exports_total\\{.*outcome="${outcome}"\\} (\\d+)`).exec(text)?.[1] ?? 0,
        ),
      )

      return { failed, all: failed + dropped }
    }

    const before = await countExports()
    const beganAtMs = performance.now()
    status = 500
    const answers = Array.from({ length: 100 }, () => fetch(`${edge.url}/health`))
    expect((await Promise.all(answers)).every(({ ok }) => ok)).toBe(true)
    status = 200
    const after = await countExports()
    const seconds = Math.ceil((performance.now() - beganAtMs) / 1_000)
    expect(after.failed).toBeGreaterThan(before.failed)
    expect(after.all - before.all).toBeLessThanOrEqual((seconds + 1) * TRACED_PER_SECOND)

    for (const { spans } of exports) {
      expect(spans.length).toBeLessThanOrEqual(1 + TRACE_SPANS_MAX)
    }
  })
})

describe('sampling', () => {
  it('traces nothing at a rate of 0, not even requests from traced clients', async () => {
    await edge.restart(vars(0))
    const [before, traceId] = [exports.length, newTrace()]
    await fetch(`${edge.url}/health`, { headers: { traceparent: `00-${traceId}-${PARENT}-01` } })
    await edge.restart(vars(1e-9))

    // At any sampling rate above 0, the edge traces requests from traced clients. Once these spans
    // arrive, any earlier ones would have arrived too.
    const asked = newTrace()
    await fetch(`${edge.url}/health`, { headers: { traceparent: `00-${asked}-${PARENT}-01` } })
    await spansOfTrace(asked, 1)
    expect(exports.slice(before).some(({ text }) => text.includes(traceId))).toBe(false)
    const unsampled = newTrace()
    await fetch(`${edge.url}/health`, { headers: { traceparent: `00-${unsampled}-${PARENT}-00` } })
    const last = newTrace()
    await fetch(`${edge.url}/health`, { headers: { traceparent: `00-${last}-${PARENT}-01` } })
    await spansOfTrace(last, 1)
    expect(exports.some(({ text }) => text.includes(unsampled))).toBe(false)
  })
})

describe('a client that disconnects before the response', () => {
  it('is counted, and its request is no longer shown as in progress', async () => {
    // A service that accepts requests and never answers.
    let asked = 0
    const silent = createServer(() => asked++)
    silent.listen(0, '127.0.0.1')
    await once(silent, 'listening')

    try {
      const { port } = silent.address() as AddressInfo
      const service = { TURN_KEY_ID: 'key', TURN_KEY_API_TOKEN: SERVICE_KEY }
      await edge.restart({ ...vars(0), ...service, TEST_TURN_API_BASE: `http://127.0.0.1:${port}` })
      const pass = await passFor(crypto.getRandomValues(new Uint8Array(32)))
      const { hostname, port: edgePort } = new URL(edge.url)
      const client = connectTo({ host: hostname, port: Number(edgePort) })
      client.on('error', () => {})
      client.write(
        `GET /v1/turn HTTP/1.1\r\nHost: ${hostname}\r\nAuthorization: Bearer ${pass}\r\n\r\n`,
      )
      await expect.poll(() => asked).toBe(1)

      // Resets the connection, so that the server notices that the client is gone.
      client.resetAndDestroy()
      const metrics = async () => {
        const answer = await fetch(`${edge.url}/metrics`, {
          headers: { Authorization: `Bearer ${TOKEN}` },
        })
        const text = await answer.text()
        const value = (name: string) =>
          Number(new RegExp(`${name}.*\\} (\\d+)`).exec(text)?.[1] ?? 0)

        return {
          inFlight: value('in_flight\\{.*priority="normal"'),
          counted: value('requests_total\\{.*route="/v1/turn"'),
        }
      }

      expect(await metrics()).toEqual({ inFlight: 1, counted: 0 })
      await expect.poll(metrics).toEqual({ inFlight: 0, counted: 1 })
    } finally {
      silent.closeAllConnections()
      silent.close()
    }
  })
})

describe('secrets', () => {
  it('never appear in a trace or a log line, no matter which part of a request contained them', async () => {
    // Nothing listens on this port, so the request fails and the edge logs it.
    const service = {
      TURN_KEY_ID: 'key',
      TURN_KEY_API_TOKEN: SERVICE_KEY,
      TEST_TURN_API_BASE: 'http://127.0.0.1:9',
    }

    await edge.restart({ ...vars(1), ...service })
    log = ''
    const peer = crypto.getRandomValues(new Uint8Array(32))
    const [pass, id] = [await passFor(peer), peerIdText(peer)]
    const before = exports.length

    for (const secret of [pass, TOKEN]) {
      const places: [string, RequestInit][] = [
        [`/v1/mailboxes/${id}/messages`, { headers: { Authorization: `Bearer ${secret}` } }],
        [
          '/health',
          { headers: { 'X-Request-Id': secret, Cookie: `pass=${secret}`, 'User-Agent': secret } },
        ],
        [`/v1/bootstrap?network=${secret}&pass=${secret}`, {}],
        [`/v1/rooms/${secret}`, {}],
        ['/v1/turn', { headers: { Authorization: `Bearer ${secret}` } }],
        [`/nothing/${secret}`, { headers: { Referer: `https://app.example/${secret}` } }],
        [
          '/v1/passes',
          { method: 'POST', body: secret, headers: { 'Content-Type': 'application/octet-stream' } },
        ],
        [`/v1/dht/records/${secret}`, { headers: { traceparent: secret, tracestate: secret } }],
        ['/metrics', { headers: { Authorization: `Bearer ${secret}` } }],
        [
          `/v1/mailboxes/${id}/access`,
          { method: 'PUT', body: secret, headers: { Authorization: `Bearer ${secret}` } },
        ],
      ]

      for (const [path, init] of places) {
        await (await fetch(`${edge.url}${path}`, init)).text()
      }
    }

    const traceId = newTrace()
    await expect
      .poll(async () => {
        await fetch(`${edge.url}/health`, {
          headers: { traceparent: `00-${traceId}-${PARENT}-01` },
        })
        return exports.some(({ text }) => text.includes(traceId)) && log.includes(traceId)
      })
      .toBe(true)

    const lines = log.split('\n').filter((line) => line.startsWith('{'))
    expect(lines.length).toBeGreaterThan(10)
    const failed = lines.map((line) => JSON.parse(line)).filter(({ level }) => level === 'error')
    expect(failed.length).toBeGreaterThan(0)
    expect(failed).toContainEqual(
      expect.objectContaining({ status: 503, failed: "calling Cloudflare's TURN service" }),
    )

    for (const { status, method, requestId, ms } of failed) {
      expect(status).toBeGreaterThanOrEqual(500)
      expect([method, requestId.length <= 40, typeof ms]).toEqual(['GET', true, 'number'])
    }

    const said =
      log +
      exports
        .slice(before)
        .map(({ text }) => text)
        .join('\n')

    for (const secret of [pass, TOKEN, COLLECTOR_KEY, SERVICE_KEY, id, pass.slice(0, 40)]) {
      expect(said).not.toContain(secret)
      expect(said).not.toContain(Buffer.from(secret).toString('base64'))
    }
  })
})
