// Tests how a client judges itself, and when it tells the edge.

import { expect, it } from 'vitest'
import {
  ConditionUpdates,
  EMPTY_QUEUES,
  evaluateCondition,
  NORMAL,
} from '../../protocol/monitoring/condition.ts'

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
