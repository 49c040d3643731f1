// Tests the span that an object exports for a traced request.

import { afterEach, expect, it, vi } from 'vitest'
import { logFailure } from '../../durable-objects/core/log-failure.ts'
import { exportSpans, tracedFetch } from '../../durable-objects/core/tracing.ts'
import { LOG_LINES_BURST, TRACE_HEADER } from '../../protocol/core/edge/trace.ts'
import { freezeClock } from '../support/time/frozen-clock.ts'

const OTLP_ERROR = '"code":2'

afterEach(() => {
  vi.unstubAllGlobals()
  vi.restoreAllMocks()
})

function fail(): never {
  throw new Error('broken')
}

it.each([
  ['responds with status 500', () => new Response(null, { status: 500 })],
  ['throws', fail],
  ['rejects', async () => fail()],
])('exports a failed span if the handler %s', async (_, handle) => {
  const bodies: unknown[] = []
  vi.stubGlobal('fetch', async (_url: string, { body }: RequestInit) => {
    bodies.push(body)
    return new Response()
  })

  const ctx = { waitUntil() {} } as unknown as DurableObjectState
  const headers = { [TRACE_HEADER]: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01` }
  const request = new Request('https://edge.example', { headers })
  const settings = { TRACE_COLLECTOR: 'https://collector.example' }
  const respond = async () => tracedFetch(ctx, settings, 'Room', request, handle)
  await Promise.allSettled([respond()])

  expect(bodies).toEqual([expect.stringContaining(OTLP_ERROR)])
})

it.each([
  ['status 401', async () => new Response(null, { status: 401 })],
  ['broken', async () => fail()],
])('logs why the collector did not get a span: %s', async (cause, fetch) => {
  const warn = vi.spyOn(console, 'warn').mockImplementation(() => {})
  vi.stubGlobal('fetch', fetch)

  await exportSpans({ TRACE_COLLECTOR: 'https://collector.example' }, 'Room', [])
  expect(warn.mock.calls).toEqual([[expect.stringContaining(cause)]])
})

it('limits the log while the collector is down, without hiding other failures', async () => {
  const warn = vi.spyOn(console, 'warn').mockImplementation(() => {})
  vi.stubGlobal('fetch', async () => fail())
  const exportOnce = () => exportSpans({ TRACE_COLLECTOR: 'https://collector.example' }, 'Room', [])

  // An hour from now, the earlier tests no longer count against the limit.
  const startMs = Date.now() + 3_600_000
  const now = freezeClock(startMs)
  await Promise.all(Array.from({ length: LOG_LINES_BURST + 7 }, exportOnce))
  expect(warn).toHaveBeenCalledTimes(LOG_LINES_BURST)

  logFailure('something else failed', 'its cause')
  expect(warn).toHaveBeenLastCalledWith('something else failed: its cause')

  now.set(startMs + 1_000)
  await exportOnce()
  expect(warn).toHaveBeenLastCalledWith(expect.stringContaining('7 more were not logged'))

  await exportOnce()
  expect(warn).toHaveBeenLastCalledWith(expect.not.stringContaining('not logged'))
})
