// The settings and shared limits of the attack detector and the connection cap.

import { parseAddressList } from '../../core/edge/settings/filter-lists.ts'
import { integer, oneOf, text } from '../../core/edge/settings/setting-types.ts'

/**
 * Maximum number of patterns and attacks tracked per isolate. Beyond that, the least busy pattern
 * is evicted.
 */
export const PATTERNS_MAX = 64
export const ATTACK_BLOCK_MS = 600_000

/** How often an isolate refreshes its count of a network's connections. */
export const RECOUNT_EVERY_MS = 10_000

export const PROTECTION_SETTINGS = {
  CONNECTIONS_MAX: integer(
    'Cap on the members of all rooms in a network. Above it, peers without a pass get `edge-busy`. An alert is sent at 80%. 0 disables the cap',
    { default: 0, min: 0, max: 100_000_000 },
  ),
  ADDRESSES: text(
    'IP addresses and ranges to allow, separated by commas, such as `192.0.2.0/24,2001:db8::/32`. Prefix each with `!` to deny them instead',
    {
      default: '',
      requirement:
        'must be addresses or ranges like 192.0.2.0/24, separated by commas, with ! before either all of them or none',
      parse: parseAddressList,
    },
  ),
  ATTACK_SENSITIVITY: oneOf(
    'How many similar requests in 10 s count as an attack when 90% of them are refused: 100 (`high`), 500 (`medium`) or 2,000 (`low`). `off` disables detection',
    { words: ['high', 'medium', 'low', 'off'], default: 'medium' },
  ),
}
