// The counters of a mailbox, and the settings of a deployment.

import { describe, expect, it } from 'vitest'
import { DEFAULT_MAILBOX_CONFIG, mailboxConfig } from '../../../protocol/mail/mailbox/config.ts'
import { NO_MAIL_COUNTS } from '../../../protocol/mail/mailbox/counters.ts'
import * as limits from '../../../protocol/mail/mailbox/limits.ts'
import { Box, HOUR_MS, UNPACED } from './mailbox.ts'

function eventful(): Box {
  const box = new Box({ ...UNPACED, envelopesMax: 4 })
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
  it('mailbox counters: count each event of an envelope once', () => {
    const { machine } = eventful()
    const none = { critical: 0, high: 0, normal: 0, low: 0 }
    expect(machine.tally.all()).toEqual({
      accepted: { ...none, critical: 1, low: 2 },
      delivered: { ...none, critical: 1, low: 2 },
      acknowledged: { ...none, low: 1 },
      expired: { ...none, critical: 1 },
      known: 1,
      refused: { ...NO_MAIL_COUNTS.refused, 'over-quota': 1, malformed: 1 },
    })
  })

  it('mailbox counters: show whether anything was counted since the last look', () => {
    const { machine } = eventful()
    const { events } = machine.tally
    expect(events).toBeGreaterThan(0)
    machine.tally.all()
    expect(machine.tally.events).toBe(events)
    machine.tally.noteRefused('bad-proof-of-work')
    expect(machine.tally.events).toBeGreaterThan(events)
  })

  it('mailbox counters: survive a sleep, except for repeated puts since the last deletion', () => {
    const box = eventful()
    const before = box.machine.tally.all()
    box.sleeps()
    expect(box.machine.tally.all()).toEqual(before)
    expect(box.machine.tally.events).toBe(0)
    box.put(6, { priority: 'high' })
    box.put(6, { priority: 'high' })
    box.sleeps()
    const { known, accepted } = box.machine.tally.all()
    expect({ known, accepted }).toEqual({ known: before.known, accepted: { ...before.accepted, high: 1 } })
  })

  it('mailbox counters: count an expired envelope once, after any number of restarts', () => {
    const box = new Box(UNPACED)
    box.put(1, { ttlMs: HOUR_MS })
    box.nowMs += 2 * HOUR_MS
    for (const _ of [1, 2, 3]) {
      box.sleeps()
      expect(box.machine.stats(box.nowMs).envelopes).toBe(0)
      expect(box.machine.tally.all()).toMatchObject({ accepted: { normal: 1 }, expired: { normal: 0 } })
    }
    box.waits(0)
    box.sleeps()
    expect(box.machine.tally.all()).toMatchObject({ accepted: { normal: 1 }, expired: { normal: 1 } })
  })

  it('mailbox counters: do not count an acknowledgement if the store could not delete the envelope', () => {
    const box = new Box(UNPACED)
    box.put(1)
    box.owner()
    box.store.failing.add('remove')
    box.ack(1)
    expect(box.machine.tally.all().acknowledged.normal).toBe(0)
    box.store.failing.clear()
    box.ack(1)
    expect(box.machine.tally.all().acknowledged.normal).toBe(1)
  })

  it('mailbox statistics: describe the envelopes that are stored now', () => {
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
  it('mailbox settings: are the limits by default', () => {
    const config = mailboxConfig({ MAILBOX_LETTERS_MAX: '' })
    expect(config).toEqual(DEFAULT_MAILBOX_CONFIG)
    expect(config.envelopesMax).toBe(limits.MAILBOX_LETTERS_MAX)
    expect(config.bytesMax).toBe(limits.MAILBOX_BYTES_MAX)
    expect(config.rates.contact.envelopes.burst).toBe(limits.MAILBOX_CONTACTS_BURST)
    expect(config.rates.stranger.bytes.burst).toBe(limits.MAILBOX_STRANGERS_BYTES_BURST)
  })

  it('mailbox settings: can be changed, and the burst follows the rate', () => {
    const config = mailboxConfig({ MAILBOX_LETTERS_MAX: '500', MAILBOX_STRANGERS_PER_SECOND: 2 })
    expect(config.envelopesMax).toBe(500)
    expect(config.rates.stranger.envelopes).toEqual({ perSecond: 2, burst: 100 })
    expect(config.rates.contact).toEqual(DEFAULT_MAILBOX_CONFIG.rates.contact)
  })

  it.each(['3', '100001', '1.5', 'many', '-1', '1e9'])('mailbox settings: refuse %s envelopes', (given) => {
    expect(() => mailboxConfig({ MAILBOX_LETTERS_MAX: given })).toThrow(/^MAILBOX_LETTERS_MAX must be/)
  })
})
