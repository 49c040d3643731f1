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
      response: new Response(),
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

it('refuses a webhook URL that has a password but no username', () => {
  expect(() => ALERT_URL.read('ALERT_URL', 'https://:secret@hooks.example/')).toThrow(RangeError)
})
