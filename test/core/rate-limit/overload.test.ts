// When an isolate is overloaded, for how long, and what each address and peer may still request.
// Also the extra difficulty of the proof of work for an address with many requests.

import { expect, it } from 'vitest'
import { OverloadLimit } from '../../../protocol/core/edge/rate-limit/overload.ts'
import {
  PRESSED_ADDRESS_BURST,
  PRESSED_FOR_MS,
  PRESSED_PEER_BURST,
} from '../../../protocol/core/edge/rate-limit/request-limits.ts'
import { pressureBits } from '../../../protocol/core/edge/rate-limit/work-factor.ts'

const AT = 1_000_000

it('overload: begins above the limit for one second, and lasts some seconds longer', () => {
  const pressed = new OverloadLimit()
  const asked = (nowMs: number) => pressed.ask(3, nowMs)
  expect([AT, AT, AT + 999, AT + 1_000, AT + 1_001, AT + 1_999].map(asked)).toEqual(Array(6).fill(false))
  expect(asked(AT + 1_999)).toBe(true)
  expect(asked(AT + 1_999 + PRESSED_FOR_MS - 1)).toBe(true)
  expect(asked(AT + 1_999 + PRESSED_FOR_MS)).toBe(false)
})

it('overload: lasts as long as the flood', () => {
  const pressed = new OverloadLimit()
  for (let ms = 0; ms < 60_000; ms += 100) pressed.ask(5, AT + ms)
  expect(pressed.ask(5, AT + 60_000 + PRESSED_FOR_MS - 1_000)).toBe(true)
})

it('overload: never begins if the limit is off', () => {
  const pressed = new OverloadLimit()
  for (let n = 0; n < 1_000; n++) expect(pressed.ask(0, AT)).toBe(false)
})

it('overloaded isolate: allows each address the requests of one page load, and more over time', () => {
  const pressed = new OverloadLimit()
  const waits = () => Array.from({ length: PRESSED_ADDRESS_BURST }, () => pressed.addressWaitMs('one', AT))
  expect(waits()).toEqual(Array(PRESSED_ADDRESS_BURST).fill(0))
  const waitMs = pressed.addressWaitMs('one', AT)
  expect(waitMs).toBeGreaterThan(0)
  expect(pressed.addressWaitMs('other', AT)).toBe(0)
  expect(pressed.addressWaitMs('one', AT + waitMs - 1)).toBeGreaterThan(0)
  expect(pressed.addressWaitMs('one', AT + waitMs)).toBe(0)
})

it('overloaded isolate: limits each peer separately', () => {
  const pressed = new OverloadLimit()
  for (let n = 0; n < PRESSED_PEER_BURST; n++) expect(pressed.peerWaitMs('peer', AT)).toBe(0)
  expect(pressed.peerWaitMs('peer', AT)).toBeGreaterThan(0)
  expect(pressed.peerWaitMs('peer 2', AT)).toBe(0)
})

it('proof of work: costs one more bit for each eighth of the burst above a quarter, up to four', () => {
  const shares = [0, 0.25, 0.26, 0.375, 0.38, 0.625, 0.75, 1]
  expect(shares.map(pressureBits)).toEqual([0, 0, 1, 1, 2, 3, 4, 4])
})
