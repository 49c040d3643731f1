// Tests a mailbox's counters and settings.

import { describe, expect, it } from 'vitest'
import { mailboxConfig } from '../../../protocol/mail/mailbox/config.ts'
import { NO_MAIL_COUNTS } from '../../../protocol/mail/mailbox/counters.ts'
import { DEFAULT_MAILBOX_CONFIG, HOUR_MS, NO_RATE_LIMITS, TestMailbox } from './mailbox.ts'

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

describe('mailbox counters', () => {
  it('count each event in the life of an envelope once', () => {
    const { machine } = eventful()
    const none = { critical: 0, high: 0, normal: 0, low: 0 }
    expect(machine.counters.all()).toEqual({
      accepted: { ...none, critical: 1, low: 2 },
      delivered: { ...none, critical: 1, low: 2 },
      acknowledged: { ...none, low: 1 },
      expired: { ...none, critical: 1 },
      known: 1,
      refused: { ...NO_MAIL_COUNTS.refused, 'over-quota': 1, malformed: 1 },
    })
  })

  it('report a change when an envelope is stored, but not when a put is refused', () => {
    const { machine } = eventful()
    const { events } = machine.counters
    expect(events).toBeGreaterThan(0)
    machine.counters.all()
    expect(machine.counters.events).toBe(events)
    machine.counters.noteRefused('bad-proof-of-work')
    expect(machine.counters.events).toBe(events)
    machine.counters.note('accepted', 'low')
    expect(machine.counters.events).toBeGreaterThan(events)
  })

  it('survive hibernation, except for the count of repeated puts since the last deletion', () => {
    const box = eventful()
    const before = box.machine.counters.all()
    box.hibernate()
    expect(box.machine.counters.all()).toEqual(before)
    expect(box.machine.counters.events).toBe(0)
    box.put(6, { priority: 'high' })
    box.put(6, { priority: 'high' })
    box.hibernate()
    const { known, accepted } = box.machine.counters.all()
    expect({ known, accepted }).toEqual({ known: before.known, accepted: { ...before.accepted, high: 1 } })
  })

  it('count an expired envelope once, however often the object restarts', () => {
    const box = new TestMailbox(NO_RATE_LIMITS)
    box.put(1, { ttlMs: HOUR_MS })
    box.nowMs += 2 * HOUR_MS
    for (const _ of [1, 2, 3]) {
      box.hibernate()
      expect(box.machine.stats(box.nowMs).envelopes).toBe(0)
      expect(box.machine.counters.all()).toMatchObject({ accepted: { normal: 1 }, expired: { normal: 0 } })
    }
    box.waits(0)
    box.hibernate()
    expect(box.machine.counters.all()).toMatchObject({ accepted: { normal: 1 }, expired: { normal: 1 } })
  })

  it('do not count an acknowledgement if the store could not delete the envelope', () => {
    const box = new TestMailbox(NO_RATE_LIMITS)
    box.put(1)
    box.owner()
    box.store.failing.add('remove')
    box.ack(1)
    expect(box.machine.counters.all().acknowledged.normal).toBe(0)
    box.store.failing.clear()
    box.ack(1)
    expect(box.machine.counters.all().acknowledged.normal).toBe(1)
  })

  it('describe the envelopes that are currently stored', () => {
    const box = eventful()
    expect(box.machine.stats(box.nowMs)).toEqual({
      envelopes: 1,
      bytes: 4_096,
      byPriority: { critical: 0, high: 0, normal: 0, low: 1 },
      oldestHour: 490_000,
    })
  })
})

describe('mailbox settings', () => {
  it('use the documented defaults', () => {
    const config = mailboxConfig({ MAILBOX_MESSAGES_MAX: '' })
    expect(config).toEqual(DEFAULT_MAILBOX_CONFIG)
    expect(config.envelopesMax).toBe(10_000)
    expect(config.bytesMax).toBe(64 * 2 ** 20)
    expect(config.rates.contact.envelopes.burst).toBe(1_000)
    expect(config.rates.stranger.bytes.burst).toBe(2 * 2 ** 20)
  })

  it('scale the burst size with the configured rate', () => {
    const config = mailboxConfig({ MAILBOX_MESSAGES_MAX: '500', MAILBOX_STRANGERS_PER_SECOND: 2 })
    expect(config.envelopesMax).toBe(500)
    expect(config.rates.stranger.envelopes).toEqual({ perSecond: 2, burst: 100 })
    expect(config.rates.contact).toEqual(DEFAULT_MAILBOX_CONFIG.rates.contact)
  })

  it.each(['3', '100001', '1.5', 'many', '-1', '1e9'])(
    'reject %s as the maximum number of envelopes',
    (given) => {
      expect(() => mailboxConfig({ MAILBOX_MESSAGES_MAX: given })).toThrow(/^MAILBOX_MESSAGES_MAX must be/)
    },
  )
})
