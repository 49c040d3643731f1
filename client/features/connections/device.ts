// Decides whether this device should forward messages for other peers.

import type { ConnectionSettings } from '../../../protocol/features/connections/settings.ts'
import { isServer } from '../../host/index.ts'

interface Device {
  readonly userAgent: string
  readonly connection?: { readonly saveData?: boolean }
}

/**
 * A `full` device forwards messages for others, and a `light` one does not. A visible phone is a
 * `reserve`, which does so only in an overlay that has too few full ones.
 */
export function classifyDevice({ mode }: ConnectionSettings): 'full' | 'reserve' | 'light' {
  if (mode !== 'auto' || isServer()) {
    return mode === 'light' ? 'light' : 'full'
  }

  // Web Workers and native apps cannot tell whether the user is present.
  if (typeof document === 'undefined' || document.hidden) {
    return 'light'
  }

  const { userAgent, connection } = navigator as Device
  if (connection?.saveData === true) {
    return 'light'
  }

  return /Mobi|Android/.test(userAgent) ? 'reserve' : 'full'
}
