// The Worker's side of monitoring, with a stub in place of the metrics service.

import { expect, it, onTestFinished, vi } from 'vitest'
import {
  countExchange,
  FLUSH_AFTER_MS,
} from '../../../../workers/features/monitoring/isolate-report.ts'
import { ALERT_URL } from '../../../../workers/features/monitoring/operations.ts'

it('sends a report whose timer is late, even if another request arrives meanwhile', async () => {
  vi.useFakeTimers()
  onTestFinished(() => {
    vi.useRealTimers()
  })

  const run = vi.fn(async () => [])
  const work: Promise<unknown>[] = []
  const handleRequest = () =>
    countExchange({
      request: new Request('https://edge.example/v1/time'),
      response: new Response(null, { status: 503 }),
      env: { SERVICE_OBJECTS: { getByName: () => ({ run }) } } as never,
      context: { waitUntil: (promise) => work.push(promise) },
    })

  handleRequest()
  await vi.advanceTimersByTimeAsync(FLUSH_AFTER_MS - 1)
  vi.setSystemTime(Date.now() + 2)
  handleRequest()
  await vi.advanceTimersByTimeAsync(1)
  await work[0]
  expect(run).toHaveBeenCalledTimes(1)

  await vi.advanceTimersByTimeAsync(FLUSH_AFTER_MS)
  await Promise.all(work)
  expect(run).toHaveBeenCalledTimes(1)
})

it('sends one in 32 sparse successes with that weight, and every error as it is', async () => {
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())

  using random = vi.spyOn(Math, 'random')
  const reported: unknown[] = []
  const run = async (_: string, [counts]: unknown[]) => void reported.push(counts)

  for (const [index, status] of [...Array(32).fill(200), 503].entries()) {
    const work: Promise<unknown>[] = []
    random.mockReturnValue(Math.min(index, 31) / 32)
    countExchange({
      request: new Request('https://edge.example/v1/time'),
      response: new Response(null, { status }),
      env: { SERVICE_OBJECTS: { getByName: () => ({ run }) } } as never,
      context: { waitUntil: (promise) => work.push(promise) },
    })

    await vi.advanceTimersByTimeAsync(FLUSH_AFTER_MS)
    await Promise.all(work)
  }

  expect(reported).toMatchObject([
    { 'requests unknown': 32 },
    { 'requests unknown': 1, 'errors unknown': 1 },
  ])
})

it('refuses a webhook URL that has a password but no username', () => {
  expect(() => ALERT_URL.read('ALERT_URL', 'https://:secret@hooks.example/')).toThrow(RangeError)
})
