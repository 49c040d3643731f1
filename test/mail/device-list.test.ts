// Tests how devices are assigned to slots, and which devices receive mail.

import { expect, it } from 'vitest'
import { MAIL_DEVICE_IDLE_MS } from '../../protocol/mail/limits.ts'
import { activeDevices, deviceName, slotFor } from '../../protocol/mail/mailbox/devices.ts'

const seenAt = (...times: number[]) => times.map((seenAtMs, i) => ({ id: `d${i}`, seenAtMs }))

it('a known device keeps its slot, and a fifth device evicts the least recently seen one', () => {
  expect(slotFor(seenAt(5, 3), 'new', {}, 6)).toBe(2)
  expect(slotFor(seenAt(5, 3, 4, 6), 'd3', {}, 6)).toBe(3)
  expect(slotFor(seenAt(5, 3, 4, 6), 'new', {}, 6)).toBe(1)
})

it('a device gets no mail if it was last seen more than 30 days before the most recently seen device', () => {
  expect(activeDevices(seenAt(0, 1, MAIL_DEVICE_IDLE_MS + 1))).toEqual(['d1', 'd2'])
})

it("a user's fifth device takes only the slot of a removed device, or of one that has been idle for 30 days", () => {
  const devices = seenAt(5, 3, 4, 6)
  const slotAt = (nowMs: number, list = devices) =>
    slotFor(list, 'new', { issuedAtMs: nowMs }, nowMs)
  expect(slotAt(3 + MAIL_DEVICE_IDLE_MS)).toBe('too-many-devices')
  expect(slotAt(4 + MAIL_DEVICE_IDLE_MS)).toBe(1)
  expect(
    slotAt(
      7,
      devices.map((device) => ({ ...device, isRemoved: device.id === 'd2' })),
    ),
  ).toBe(2)
})

it('a new device needs a token from after the last removal, even if the Worker has not heard of the removal yet', () => {
  const removals = { ids: ['gone'], tokensFromMs: 100 }
  const slotWith = (id: string, issuedAtMs: number) =>
    slotFor(seenAt(5), id, { issuedAtMs }, 101, removals)
  expect([slotWith('new', 99), slotWith('new', 100), slotWith('gone', 100)]).toEqual([
    'token-stale',
    1,
    'device-removed',
  ])
})

it.each([
  [
    'Mozilla/5.0 (Linux; Android 10; K) AppleWebKit/537.36 Chrome/131.0 Mobile Safari/537.36',
    'Chrome on Android',
  ],
  [
    'Mozilla/5.0 (iPhone; CPU iPhone OS 18_1 like Mac OS X) Version/18.1 Mobile/15E148 Safari/604.1',
    'Safari on iOS',
  ],
  ['<b>Your own laptop</b>', 'Unknown device'],
])('names a device after its user agent: %s', (userAgent, name) =>
  expect(deviceName(userAgent)).toBe(name),
)
