// Limits and settings of the protection: the cap on connections, and attack patterns.

import { integer, oneOf, text } from '../../core/edge/settings/setting-types.ts'
import { parseAddressList } from './address-list.ts'

/** Patterns that an isolate counts, and attacks that it remembers. Above: the least busy pattern is replaced. */
export const PATTERNS_MAX = 64
export const ATTACK_BLOCK_MS = 600_000

/** An isolate adds up a network's connections at most this often. */
export const SUM_EVERY_MS = 10_000

export const PROTECTION_SETTINGS = {
  CONNECTIONS_MAX: integer(
    'members of all rooms of one network. Above: peers without a pass get `edge-busy`. An alert comes at 80 %. 0: no cap',
    { default: 0, min: 0, max: 100_000_000 },
  ),
  ADDRESSES: text(
    'allowed addresses and ranges, with commas between: `192.0.2.0/24,2001:db8::/32`. With `!` before each: denied ones. Empty: all',
    '',
    'must be addresses or ranges like 192.0.2.0/24, with commas between, all of them or none with ! before it',
    parseAddressList,
  ),
  ATTACK_SENSITIVITY: oneOf(
    'similar requests in 10 s that are an attack if 90 % of them are refused. `high`: 100. `medium`: 500. `low`: 2,000. `off`: never',
    ['high', 'medium', 'low', 'off'],
    'medium',
  ),
}
