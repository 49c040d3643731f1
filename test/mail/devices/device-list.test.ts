// Tests how devices are assigned to slots, and which devices receive mail.

import { expect, it } from 'vitest'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import { MAIL_PREKEY_MS } from '../../../protocol/mail/limits.ts'
import {
  activeDevices,
  type DeviceRequest,
  deviceName,
  EMPTY_DEVICE_TABLE,
  enrolDevice,
  REPLACEMENTS_MAX,
  removeDevice,
  replacementsFor,
  unremovedDevices,
} from '../../../protocol/mail/mailbox/devices.ts'

/** A user whose devices a, b, c and d enrolled in that order. They are offline by default. */
class User {
  table = EMPTY_DEVICE_TABLE
  nowMs = 100 * DAY_MS

  constructor() {
    for (const id of 'abcd') {
      this.connect(id)
    }
  }

  get ids(): string[] {
    return this.table.devices.map(({ id }) => id)
  }

  connect(id: string, overrides: Partial<DeviceRequest> = {}): string {
    this.nowMs += 1
    const request = { id, name: id, issuedAtMs: this.nowMs, offlineIds: this.ids, ...overrides }
    const admission = enrolDevice(this.table, { opensMail: true, ...request }, this.nowMs)
    if (admission.kind === 'refused') {
      return admission.reason
    }

    this.table = admission.table
    return admission.kind
  }

  remove(id: string): void {
    const removal = { id, issuedAtMs: this.nowMs }
    this.table = removeDevice(this.table, removal, this.nowMs)
  }
}

it('replaces the least recently seen of the devices that are offline', () => {
  const user = new User()

  expect(user.connect('e', { offlineIds: [] })).toBe('too-many-devices')
  expect(user.connect('e', { offlineIds: ['d', 'b'] })).toBe('replaced')
  expect(user.ids).toEqual(['a', 'e', 'c', 'd'])
})

it('keeps a regular device through a month of private windows, and no longer', () => {
  const user = new User()
  user.nowMs += DAY_MS
  user.connect('a')

  const keptOnDay = Array.from({ length: 40 }, (_, day) => {
    user.nowMs += DAY_MS
    user.connect(`window ${day}`)
    return user.ids.includes('a')
  })

  expect(keptOnDay[29]).toBe(true)
  expect(keptOnDay[39]).toBe(false)
  expect(user.table.replacements).toHaveLength(REPLACEMENTS_MAX)
})

it('needs a fresh token for a new or replaced device, but not for a listed one', () => {
  const user = new User()
  user.connect('e')
  const stale = { issuedAtMs: user.nowMs - 400_000 }

  expect(user.connect('f', stale)).toBe('token-stale')
  expect(user.connect('a', stale)).toBe('token-stale')
  expect(user.connect('b', stale)).toBe('known')
})

it('gives the slot of a removed device only to a token from after the removal', () => {
  const user = new User()
  user.remove('c')

  expect(user.connect('e', { issuedAtMs: user.nowMs - 1 })).toBe('token-stale')
  expect(user.connect('e')).toBe('reused')
  expect(user.ids).toEqual(['a', 'b', 'e', 'd'])
})

it('lists a replaced device once, until it is removed', () => {
  const user = new User()
  const listed = () => unremovedDevices(user.table).map(({ id }) => id)
  user.connect('e')
  user.connect('a')
  expect(listed()).toEqual(['e', 'a', 'c', 'd', 'b'])

  user.remove('b')
  user.remove('a')
  user.connect('f')
  expect(listed()).toEqual(['e', 'f', 'c', 'd'])
})

it('announces to a device only the replacements since it first enrolled', () => {
  const user = new User()
  const announcedTo = (id: string) =>
    replacementsFor(user.table, user.ids.indexOf(id)).map(({ device }) => device.id)

  for (const id of 'efa') {
    user.connect(id)
  }

  expect(announcedTo('f')).toEqual(['b', 'c'])
  expect(announcedTo('a')).toEqual(['a', 'b', 'c'])
})

it('a device gets no mail if it was last seen more than a year before the most recently seen device', () => {
  const devices = [0, 1, MAIL_PREKEY_MS + 1].map((seenAtMs, i) => ({ id: `d${i}`, seenAtMs }))
  expect(activeDevices(devices)).toEqual(['d1', 'd2'])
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
