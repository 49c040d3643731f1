// Tests a mailbox's counters and settings.

import { describe, expect, it } from 'vitest'
import { mailboxConfig } from '../../../protocol/mail/mailbox/put-limits.ts'
import { HOUR_MS, NO_RATE_LIMITS, TestMailbox } from './mailbox.ts'

function eventful(): TestMailbox {
  const box = new TestMailbox({ ...NO_RATE_LIMITS, envelopesMax: 4 })
  box.put(1, { priority: 'critical', ttlMs: HOUR_MS })
  box.put(2, { priority: 'low' })
  box.put(2, { priority: 'low' })
  box.put(3, { priority: 'low' })
  box.put(4, { priority: 'low' })
  box.put(5, { bytes: 1 })
  box.machine.page(undefined, 1, box.nowMs)
  box.owner()
  box.machine.page(undefined, 10, box.nowMs)
  box.ack(2, 2, 99)
  box.waits(HOUR_MS)

  return box
}

describe('mailbox metrics', () => {
  it('count each event in the life of an envelope once, and describe the envelopes that are still stored', () => {
    expect(eventful().gauges).toEqual({
      'accepted critical': 1,
      'accepted low': 2,
      'delivered critical': 1,
      'delivered low': 2,
      'acknowledged low': 1,
      'expired critical': 1,
      known: 1,
      'refused over-quota': 1,
      'refused malformed': 1,
      bytes: 4_096,
      'depth low': 1,
      'oldestHour 490000': 1,
    })
  })

  it('are marked as changed when an envelope is stored, but not when a put is refused', () => {
    const box = eventful()
    const { changes } = box.machine
    expect(changes).toBeGreaterThan(0)
    box.machine.countRefusal('bad-proof-of-work')
    expect(box.machine.changes).toBe(changes)
    box.put(6, { priority: 'high' })
    expect(box.machine.changes).toBeGreaterThan(changes)
  })

  it('survive hibernation, except for the count of repeated puts since the last deletion', () => {
    const box = eventful()
    const before = box.gauges
    box.hibernate()
    expect(box.gauges).toEqual(before)
    expect(box.machine.changes).toBe(0)
    box.put(6, { priority: 'high' })
    box.put(6, { priority: 'high' })
    box.hibernate()
    expect(box.gauges).toMatchObject({ known: before.known, 'accepted low': 2, 'accepted high': 1 })
  })

  it('count an expired envelope once, however often the object restarts', () => {
    const box = new TestMailbox(NO_RATE_LIMITS)
    box.put(1, { ttlMs: HOUR_MS })
    box.nowMs += 2 * HOUR_MS

    for (const _ of [1, 2, 3]) {
      box.hibernate()
      expect(box.gauges).toEqual({ bytes: 0, 'accepted normal': 1 })
    }

    box.waits(0)
    box.hibernate()
    expect(box.gauges).toEqual({ bytes: 0, 'accepted normal': 1, 'expired normal': 1 })
  })

  it('do not count an acknowledgement if the store could not delete the envelope', () => {
    const box = new TestMailbox(NO_RATE_LIMITS)
    box.put(1)
    box.owner()
    box.store.failing.add('remove')
    box.ack(1)
    expect(box.gauges['acknowledged normal']).toBeUndefined()
    box.store.failing.clear()
    box.ack(1)
    expect(box.gauges['acknowledged normal']).toBe(1)
  })
})

it('has the documented limits', () => {
  const config = mailboxConfig()
  expect(config.envelopesMax).toBe(10_000)
  expect(config.bytesMax).toBe(64 * 2 ** 20)
  expect(config.rates.contact.envelopes.burst).toBe(1_000)
  expect(config.rates.stranger.envelopes).toEqual({ perSecond: 1, burst: 50 })
  expect(config.rates.stranger.bytes.burst).toBe(2 * 2 ** 20)
})
