// Tests when an object's state is sent to the metrics service.

import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { deployment } from '../../durable-objects/core/deployment.ts'
import { type MetricsEnv, MetricsReporter } from '../../durable-objects/core/metrics-reporter.ts'
import type { SourceId } from '../../protocol/core/edge/metrics.ts'

beforeEach(() => {
  deployment.features.push({ name: 'test', services: { metrics: Object } })
  vi.useFakeTimers()
  vi.stubGlobal('scheduler', { wait: (ms: number) => new Promise((end) => setTimeout(end, ms)) })
})

afterEach(() => {
  deployment.features.pop()
  vi.useRealTimers()
  vi.unstubAllGlobals()
})

function newReporter(onReport: (state: unknown) => void): MetricsReporter {
  const run = async (_method: string, [, state]: unknown[]) => onReport(state)
  const env = { SERVICE_OBJECTS: { getByName: () => ({ run }) } } as unknown as MetricsEnv
  return new MetricsReporter(env, {} as SourceId, () => ({ gauges: {} }))
}

it('retries every report of a busy source, however many earlier ones needed a retry', async () => {
  let calls = 0
  let delivered = 0
  const reporter = newReporter(() => {
    calls++
    if (calls % 2 === 1) {
      throw new Error('the first attempt fails')
    }

    delivered++
    if (delivered < 4) {
      reporter.scheduleReport('edge')
    }
  })

  reporter.scheduleReport('edge')
  await vi.runAllTimersAsync()
  expect(delivered).toBe(4)
})

it('does not bring a removed source back with a report that was waiting', async () => {
  const states: unknown[] = []
  const reporter = newReporter((state) => states.push(state))

  reporter.scheduleReport('edge', 10)
  await vi.advanceTimersByTimeAsync(0)
  reporter.scheduleReport('edge')
  await reporter.remove()
  await vi.runAllTimersAsync()

  expect(states).toEqual([{ gauges: {} }, { gauges: undefined }])
})
