// Tests which devices become light peers by themselves.

import { expect, it, onTestFinished, vi } from 'vitest'
import { classifyDevice } from '../../../client/features/connections/device.ts'
import { DEFAULTS } from '../../../protocol/features/connections/settings.ts'

const DESKTOP = { userAgent: 'Mozilla/5.0 (X11; Linux x86_64)' }
const PHONE = { userAgent: 'Mozilla/5.0 (iPhone) Mobile/15E148' }

it.each([
  ['a visible desktop tab', DESKTOP, false, 'full'],
  ['a hidden tab', DESKTOP, true, 'light'],
  ['a phone', PHONE, false, 'reserve'],
  ['a hidden tab on a phone', PHONE, true, 'light'],
  ['a phone with a data saver', { ...PHONE, connection: { saveData: true } }, false, 'light'],
  ['a device with a data saver', { ...DESKTOP, connection: { saveData: true } }, false, 'light'],
])('chooses the role of %s, unless `mode` overrides it', (_, navigator, hidden, role) => {
  onTestFinished(() => void vi.unstubAllGlobals())
  vi.stubGlobal('navigator', navigator)
  vi.stubGlobal('document', { hidden })
  const roles = (['auto', 'full', 'light'] as const).map((mode) =>
    classifyDevice({ ...DEFAULTS, mode }),
  )
  expect(roles).toEqual([role, 'full', 'light'])
})

it('does not take a Web Worker or a native app for a server', () => {
  expect(classifyDevice({ ...DEFAULTS, mode: 'auto' })).toBe('full')
  vi.stubGlobal('process', { env: {} })
  const role = classifyDevice({ ...DEFAULTS, mode: 'auto' })
  vi.unstubAllGlobals()
  expect(role).toBe('light')
})
