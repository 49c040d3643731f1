// Decides whether this device should relay messages for other peers. By default, phones, hidden tabs and devices in data saver mode do not.

import type { ConnectionSettings } from '../../protocol/connections/settings.ts'

interface Device {
  readonly userAgent: string
  readonly connection?: { readonly saveData?: boolean }
}

/** Returns true outside a browser page, for example in Node. */
export const isServer = () => typeof document === 'undefined'

/**
 * Returns true if this client should forward messages for others. In `auto` mode, phones, devices in data saver mode and hidden tabs do
 * not.
 */
export function isRelayPeer({ mode }: ConnectionSettings): boolean {
  if (mode !== 'auto' || isServer()) return mode !== 'light'
  const { userAgent, connection } = navigator as Device
  return !document.hidden && connection?.saveData !== true && !/Mobi|Android/.test(userAgent)
}
