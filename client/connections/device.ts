// Decides whether this device should relay messages for other peers. Phones, data saver mode and hidden tabs should not.

import type { ConnectionSettings } from '../../protocol/connections/settings.ts'

interface Device {
  readonly userAgent: string
  readonly connection?: { readonly saveData?: boolean }
}

/** True in Node, which has no page to keep responsive. */
export const isServer = () => typeof document === 'undefined'

/** Returns false for a light peer: a phone, a device in data saver mode or a hidden tab. */
export function isRelayPeer({ mode }: ConnectionSettings): boolean {
  if (mode !== 'auto' || isServer()) return mode !== 'light'
  const { userAgent, connection } = navigator as Device
  return !document.hidden && connection?.saveData !== true && !/Mobi|Android/.test(userAgent)
}
