// Decides whether this device should forward messages for other peers. By default, phones, hidden
// tabs and devices in data saver mode do not.

import type { ConnectionSettings } from '../../../protocol/features/connections/settings.ts'
import { isServer } from '../../host/index.ts'

interface Device {
  readonly userAgent: string
  readonly connection?: { readonly saveData?: boolean }
}

/**
 * Returns true if this client should forward messages for others. In `auto` mode, phones, devices
 * in data saver mode and hidden tabs do not. Neither do Web Workers and native apps, which cannot
 * tell whether the user is present.
 */
export function deviceCanForward({ mode }: ConnectionSettings): boolean {
  if (mode !== 'auto' || isServer()) {
    return mode !== 'light'
  }

  if (typeof document === 'undefined' || document.hidden) {
    return false
  }

  const { userAgent, connection } = navigator as Device
  return connection?.saveData !== true && !/Mobi|Android/.test(userAgent)
}
