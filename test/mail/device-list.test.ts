// Tests how devices are assigned to slots, and which devices receive mail.

import { expect, it } from 'vitest'
import { MAIL_DEVICE_IDLE_MS } from '../../protocol/mail/limits.ts'
import { activeDevices, slotFor } from '../../protocol/mail/mailbox/devices.ts'

const seenAt = (...times: number[]) => times.map((seenAtMs, i) => ({ id: `d${i}`, seenAtMs }))

it('a known device keeps its slot, and a fifth device evicts the least recently seen one', () => {
  expect(slotFor(seenAt(5, 3), 'new', {}, 6)).toBe(2)
  expect(slotFor(seenAt(5, 3, 4, 6), 'd3', {}, 6)).toBe(3)
  expect(slotFor(seenAt(5, 3, 4, 6), 'new', {}, 6)).toBe(1)
})

it('a device gets no mail if it was last seen more than 30 days before the most recently seen device', () => {
  expect(activeDevices(seenAt(0, 1, MAIL_DEVICE_IDLE_MS + 1))).toEqual(['d1', 'd2'])
})
