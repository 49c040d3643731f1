// Tests the measurement of a link's bandwidth and reliability.

import { expect, it } from 'vitest'
import { LinkMeter } from '../../../protocol/core/link/link-meter.ts'

it('measures the rate at which a backlog drains, separately for each path', () => {
  const meter = new LinkMeter()
  for (let sent = 0; sent < 400; sent++) {
    meter.onSent(12_500, 0)
  }

  // A 2 Mbit/s link with a round trip of 80 ms acknowledges 12,500 bytes every 50 ms.
  for (let done = 1; done <= 400; done++) {
    meter.onSettled(12_500, 'direct', 80 + 50 * done)
  }

  expect(meter.qualityOn('direct').bandwidthKbps).toBeCloseTo(2_000, -1)
  expect(meter.qualityOn('relay').bandwidthKbps).toBeUndefined()
})

it('does not mistake a steady trickle of messages for a slow link', () => {
  const meter = new LinkMeter()
  meter.onSent(500, 0)

  for (let atMs = 20; atMs < 60_000; atMs += 20) {
    meter.onSent(500, atMs)
    meter.onSettled(500, 'direct', atMs)
  }

  expect(meter.qualityOn('direct')).toEqual({ reliability: 1 })
})

it('counts failed messages against the reliability, but not cancelled ones', () => {
  const meter = new LinkMeter()
  expect(meter.qualityOn('relay')).toEqual({})

  for (const outcome of ['relay', 'failed', 'cancelled', 'relay', 'relay'] as const) {
    meter.onSent(1, 0)
    meter.onSettled(1, outcome, 1)
  }

  expect(meter.qualityOn('relay').reliability).toBeCloseTo(0.75)
})
