// Tests which devices become light peers by themselves.

import { expect, it, onTestFinished, vi } from 'vitest'
import { deviceCanForward } from '../../../client/features/connections/device.ts'
import { DEFAULTS } from '../../../protocol/features/connections/settings.ts'

const DESKTOP = { userAgent: 'Mozilla/5.0 (X11; Linux x86_64)' }

it.each([
  ['a visible desktop tab', DESKTOP, false, true],
  ['a hidden tab', DESKTOP, true, false],
  ['a phone', { userAgent: 'Mozilla/5.0 (iPhone) Mobile/15E148' }, false, false],
  ['a device with a data saver', { ...DESKTOP, connection: { saveData: true } }, false, false],
])('chooses the role of %s, unless `mode` overrides it', (_, navigator, hidden, forwards) => {
  onTestFinished(() => void vi.unstubAllGlobals())
  vi.stubGlobal('navigator', navigator)
  vi.stubGlobal('document', { hidden })
  const roles = (['auto', 'full', 'light'] as const).map((mode) =>
    deviceCanForward({ ...DEFAULTS, mode }),
  )
  expect(roles).toEqual([forwards, true, false])
})

it('does not take a Web Worker or a native app for a server', () => {
  expect(deviceCanForward({ ...DEFAULTS, mode: 'auto' })).toBe(true)
  vi.stubGlobal('process', { env: {} })
  const forwards = deviceCanForward({ ...DEFAULTS, mode: 'auto' })
  vi.unstubAllGlobals()
  expect(forwards).toBe(false)
})
