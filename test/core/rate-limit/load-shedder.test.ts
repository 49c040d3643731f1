// Tests when an isolate counts as overloaded and which requests it still admits.

import { describe, expect, it } from 'vitest'
import { PRIORITIES } from '../../../protocol/core/base/containers/priority-queue.ts'
import {
  FLOOD_ADDRESS_BURST,
  FLOOD_HOLD_MS,
  FLOOD_PEER_BURST,
  IN_FLIGHT_MS_MAX,
  LoadShedder,
} from '../../../protocol/core/edge/rate-limit/load-shedder.ts'

const AT = 1_000_000

it('an isolate becomes overloaded when the requests in one second exceed the limit, and stays so for a few seconds', () => {
  const shedder = new LoadShedder()
  const asked = (nowMs: number) => shedder.flood.countAndCheckFlood(3, nowMs)
  expect([AT, AT, AT + 999, AT + 1_000, AT + 1_001, AT + 1_999].map(asked)).toEqual(
    Array(6).fill(false),
  )
  expect(asked(AT + 1_999)).toBe(true)
  expect(asked(AT + 1_999 + FLOOD_HOLD_MS - 1)).toBe(true)
  expect(asked(AT + 1_999 + FLOOD_HOLD_MS)).toBe(false)
})

it('an isolate stays overloaded for as long as a flood continues', () => {
  const shedder = new LoadShedder()
  for (let ms = 0; ms < 60_000; ms += 100) {
    shedder.flood.countAndCheckFlood(5, AT + ms)
  }

  expect(shedder.flood.countAndCheckFlood(5, AT + 60_000 + FLOOD_HOLD_MS - 1_000)).toBe(true)
})

it('an isolate never counts as overloaded if the limit is disabled', () => {
  const shedder = new LoadShedder()
  for (let n = 0; n < 1_000; n++) {
    expect(shedder.flood.countAndCheckFlood(0, AT)).toBe(false)
  }
})

it('an overloaded isolate allows each address enough requests for one page load, and refills the allowance over time', () => {
  const shedder = new LoadShedder()
  const waits = () =>
    Array.from({ length: FLOOD_ADDRESS_BURST }, () => shedder.flood.admitAddressOrWaitMs('one', AT))
  expect(waits()).toEqual(Array(FLOOD_ADDRESS_BURST).fill(0))
  const waitMs = shedder.flood.admitAddressOrWaitMs('one', AT)
  expect(waitMs).toBeGreaterThan(0)
  expect(shedder.flood.admitAddressOrWaitMs('other', AT)).toBe(0)
  expect(shedder.flood.admitAddressOrWaitMs('one', AT + waitMs - 1)).toBeGreaterThan(0)
  expect(shedder.flood.admitAddressOrWaitMs('one', AT + waitMs)).toBe(0)
})

it('an overloaded isolate limits each peer separately', () => {
  const shedder = new LoadShedder()
  for (let n = 0; n < FLOOD_PEER_BURST; n++) {
    expect(shedder.flood.admitPeerOrWaitMs('peer', AT)).toBe(0)
  }

  expect(shedder.flood.admitPeerOrWaitMs('peer', AT)).toBeGreaterThan(0)
  expect(shedder.flood.admitPeerOrWaitMs('peer 2', AT)).toBe(0)
})

describe('load shedding', () => {
  it('refuses no request at low load', () => {
    const shedder = new LoadShedder()
    for (let i = 0; i < 100; i++) {
      for (const priority of PRIORITIES) {
        expect(shedder.inFlight.enterOrWaitMs(priority, false, 0, 1_000)).toBe(0)
      }
    }
  })

  it('refuses more requests at lower priorities, and never refuses critical ones', () => {
    const shedder = new LoadShedder()
    const shed = { critical: 0, high: 0, normal: 0, low: 0 }

    for (let i = 0; i < 750; i++) {
      for (const priority of PRIORITIES) {
        if (shedder.inFlight.enterOrWaitMs(priority, false, 0, 750) > 0) {
          shed[priority]++
        }
      }
    }

    const { critical, high, normal, low } = shed
    expect(critical).toBe(0)
    expect(low).toBeGreaterThan(normal)
    expect(normal).toBeGreaterThan(high)
    expect(high).toBeGreaterThan(0)
    expect([shedder.inFlight.count('critical'), shedder.inFlight.count('high')]).toEqual([750, 250])
  })

  it('limits a priority class to its share of the capacity only while the total load is above that class’s threshold', () => {
    const shedder = new LoadShedder()
    const enters = (priority: (typeof PRIORITIES)[number]) =>
      shedder.inFlight.enterOrWaitMs(priority, false, 0, 100) === 0

    for (let i = 0; i < 42; i++) {
      enters('critical')
    }

    expect(Array.from({ length: 9 }, () => enters('low'))).toEqual([...Array(8).fill(true), false])
    shedder.inFlight.leave('critical')
    expect([enters('low'), enters('low')]).toEqual([true, false])
  })

  it('stops counting a request as in flight after IN_FLIGHT_MS_MAX', () => {
    const shedder = new LoadShedder()
    const enters = (nowMs: number) => shedder.inFlight.enterOrWaitMs('low', false, nowMs, 1) === 0
    expect([enters(0), enters(IN_FLIGHT_MS_MAX), enters(IN_FLIGHT_MS_MAX + 1)]).toEqual([
      true,
      false,
      true,
    ])

    shedder.inFlight.leave('low')
    expect(shedder.inFlight.count('low')).toBe(0)
  })

  it('admits one request of each priority even at the lowest limit', () => {
    const shedder = new LoadShedder()
    expect([1, 2].map(() => shedder.inFlight.enterOrWaitMs('low', true, 0, 1) === 0)).toEqual([
      true,
      false,
    ])
  })

  it('limits each priority class to its share of the capacity while a dependency is slow', () => {
    const shedder = new LoadShedder()
    const enters = (priority: (typeof PRIORITIES)[number]) =>
      shedder.inFlight.enterOrWaitMs(priority, true, 0, 75) === 0

    for (const [priority, share] of [
      ['normal', 10],
      ['low', 5],
    ] as const) {
      for (let i = 0; i < share; i++) {
        expect(enters(priority)).toBe(true)
      }

      expect(enters(priority)).toBe(false)
      shedder.inFlight.leave(priority)
      expect(enters(priority)).toBe(true)
    }

    for (let i = 0; i < 40; i++) {
      expect(enters('high')).toBe(true)
    }

    expect(shedder.inFlight.enterOrWaitMs('low', true, 0, 75)).toEqual(5_000)
    expect(shedder.inFlight.enterOrWaitMs('low', false, 0, 150)).toEqual(0)
  })
})
