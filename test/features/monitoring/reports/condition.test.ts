// Tests how a client judges itself, and when it tells the edge.

import { expect, it } from 'vitest'
import { HOUR_MS } from '../../../../protocol/core/base/units.ts'
import {
  ConditionUpdates,
  EMPTY_QUEUES,
  evaluateCondition,
  NORMAL,
} from '../../../../protocol/features/monitoring/condition.ts'

const EVERY_MS = 180_000
const QUIET = { delivered: 0, failed: 0, links: [], queueDepth: EMPTY_QUEUES }

const withBacklog = (normal: number) =>
  evaluateCondition({ ...QUIET, queueDepth: { ...EMPTY_QUEUES, normal } })

it.each([
  ['healthy', { delivered: 95, failed: 5 }],
  ['degraded', { delivered: 94, failed: 6 }],
  ['degraded', { delivered: 80, failed: 20 }],
  ['unhealthy', { delivered: 79, failed: 21 }],
  ['healthy', { failed: 19 }],
  ['healthy', { links: [{ roundTripMs: 20 }, { roundTripMs: 9_000 }] }],
  ['degraded', { links: [{ roundTripMs: 900 }] }],
  ['degraded', { links: [{ loss: 0.1 }] }],
  ['unhealthy', { links: [{ roundTripMs: 2_000 }] }],
  ['unhealthy', { links: [{ loss: 0.5 }] }],
])('a peer is %s with %j', (status, observed) => {
  expect(evaluateCondition({ ...QUIET, ...observed }).status).toBe(status)
})

it('a healthy client without a backlog sends nothing, and others repeat their condition', () => {
  const updates = new ConditionUpdates()
  expect(updates.decide(withBacklog(9), 0, { everyMs: EVERY_MS, shouldRepeat: true })).toBe(
    'unchanged',
  )
  expect(updates.decide(withBacklog(10), 0, { everyMs: EVERY_MS })).toBe('send')
  expect(updates.decide(withBacklog(10), 0, { everyMs: EVERY_MS, shouldRepeat: true })).toBe('send')
})

it('sends a backlog when it begins, changes by a quarter and ends', () => {
  const updates = new ConditionUpdates()
  const sent = [500, 450, 370, 360, 0, 0].filter(
    (depth) => updates.decide(withBacklog(depth), 0, { everyMs: EVERY_MS }) === 'send',
  )
  expect(sent).toEqual([500, 370, 0])
})

it('a client at a limit stays degraded until it has been healthy for a whole period', () => {
  const updates = new ConditionUpdates()
  const sentAtMs: number[] = []
  const check = (roundTripMs: number, nowMs: number) => {
    const condition = evaluateCondition({ ...QUIET, links: [{ roundTripMs }] })
    if (updates.decide(condition, nowMs, { everyMs: EVERY_MS }) === 'send') {
      sentAtMs.push(nowMs)
    }
  }

  for (let nowMs = 0; nowMs < HOUR_MS; nowMs += 20_000) {
    check(310, nowMs)
    check(290, nowMs + 10_000)
  }
  expect(sentAtMs).toEqual([0])

  check(310, HOUR_MS)
  check(290, HOUR_MS + EVERY_MS - 1)
  check(290, HOUR_MS + EVERY_MS)
  expect(sentAtMs).toEqual([0, HOUR_MS + EVERY_MS])
  expect(updates.lastSent).toEqual(NORMAL)
})

it('a worse status and a new backlog are sent while a better status is held back', () => {
  const updates = new ConditionUpdates()
  const withRoundTrip = (roundTripMs: number) =>
    evaluateCondition({ ...QUIET, links: [{ roundTripMs }] })

  updates.decide(withRoundTrip(900), 0, { everyMs: EVERY_MS })
  expect(updates.decide(withBacklog(100), 1, { everyMs: EVERY_MS })).toBe('send')
  expect(updates.lastSent).toEqual({ ...withBacklog(100), status: 'degraded' })

  expect(updates.decide(withRoundTrip(2_000), 2, { everyMs: EVERY_MS })).toBe('send')
  expect(updates.lastSent.status).toBe('unhealthy')
})

it('a client whose condition flaps sends six updates in each period', () => {
  const updates = new ConditionUpdates()
  let sent = 0

  for (let step = 0; step < (10 * EVERY_MS) / 2_000; step++) {
    const condition = step % 2 === 0 ? withBacklog(100) : NORMAL
    if (updates.decide(condition, step * 2_000, { everyMs: EVERY_MS }) === 'send') {
      sent++
    }
  }

  expect(sent).toBeLessThanOrEqual(6 + 10 * 6)
})
