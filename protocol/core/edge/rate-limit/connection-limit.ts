// The limit of connections from one address, which Durable Objects check.

import { integer } from '../settings/setting-types.ts'
import { ADDRESS_CONNECTIONS_MAX } from './gateway-limits.ts'

export const RATE_CONNECTIONS = integer(
  'open sockets from one address in one room or mailbox, and new ones in a minute. Above: `edge-busy`. 0: no limit',
  { default: ADDRESS_CONNECTIONS_MAX, min: 0, max: 1_000_000 },
)

export interface ProtectionSettings {
  readonly RATE_CONNECTIONS?: string | number
}

/** Returns 0 if there is no limit. Throws RangeError naming the setting if it is invalid. */
export function connectionsMax(settings: ProtectionSettings): number {
  return RATE_CONNECTIONS.read('RATE_CONNECTIONS', settings.RATE_CONNECTIONS)
}
