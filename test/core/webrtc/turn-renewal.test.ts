// Tests when a client requests and renews its TURN credentials.

import { expect, it } from 'vitest'
import { TURN_RENEW_FRACTION } from '../../../protocol/core/edge/turn/limits.ts'
import {
  RETRY_BASE_MS,
  RETRY_MAX_MS,
  TurnRenewal,
} from '../../../protocol/core/edge/turn/renewal.ts'

const REQUEST = [{ kind: 'request' }]

/** Returns a client with one connection, whose first request is under way. */
function startRequest() {
  const edge = { hasTurn: true }
  const renewal = new TurnRenewal({ hasTurn: () => edge.hasTurn, random: () => 0.5 })

  renewal.receive({ kind: 'connections', hasAny: true }, 0)
  expect(renewal.wakeAtMs).toBeUndefined()
  expect(renewal.receive({ kind: 'needed' }, 0)).toEqual(REQUEST)

  return { renewal, edge }
}

it('shares one request and its credentials between connections', () => {
  const { renewal } = startRequest()
  expect(renewal.receive({ kind: 'needed' }, 0)).toEqual([])
  expect(renewal.state(0)).toBe('requesting')

  renewal.receive({ kind: 'granted', lifetimeMs: 1_000 }, 0)
  expect(renewal.receive({ kind: 'needed' }, 1)).toEqual([])
  expect([renewal.state(999), renewal.state(1_000)]).toEqual(['valid', 'idle'])
})

it('renews before the expiry, but only while a connection exists', () => {
  const { renewal } = startRequest()
  renewal.receive({ kind: 'granted', lifetimeMs: 1_000 }, 0)
  expect(renewal.wakeAtMs).toBe(TURN_RENEW_FRACTION * 1_000)

  renewal.receive({ kind: 'connections', hasAny: false }, 1)
  expect(renewal.wakeAtMs).toBeUndefined()
})

it('never renews permanent credentials', () => {
  const { renewal } = startRequest()
  renewal.receive({ kind: 'granted', lifetimeMs: Infinity }, 0)
  expect(renewal.wakeAtMs).toBeUndefined()
})

it('backs off after a failure, and retries at once on another network', () => {
  const { renewal } = startRequest()
  renewal.receive({ kind: 'failed', retryAfterMs: 0 }, 0)
  expect(renewal.wakeAtMs).toBe(0.75 * RETRY_BASE_MS)
  expect(renewal.receive({ kind: 'needed' }, 1)).toEqual([])

  renewal.receive({ kind: 'networkChanged' }, 2)
  expect(renewal.receive({ kind: 'wake' }, 2)).toEqual(REQUEST)
})

it('limits the delay that an edge can ask for', () => {
  const { renewal } = startRequest()
  renewal.receive({ kind: 'failed', retryAfterMs: 10 * RETRY_MAX_MS }, 0)
  expect(renewal.wakeAtMs).toBe(RETRY_MAX_MS)
})

it('stops after moving to an edge without TURN', () => {
  const { renewal, edge } = startRequest()
  renewal.receive({ kind: 'granted', lifetimeMs: 1_000 }, 0)
  edge.hasTurn = false

  expect(renewal.receive({ kind: 'wake' }, 1_000)).toEqual([])
  expect(renewal.wakeAtMs).toBeUndefined()
})
