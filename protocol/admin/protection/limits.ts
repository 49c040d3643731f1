// Limits and settings of the protection: the cap on connections, and attack patterns.

import { integer, oneOf, text } from '../../core/edge/settings/setting-types.ts'
import { parseAddressList } from './address-list.ts'

/** Requests of one pattern in a window that can be an attack. */
export const ATTACK_REQUESTS = { high: 100, medium: 500, low: 2_000, off: Number.POSITIVE_INFINITY } as const
export const ATTACK_WINDOW_MS = 10_000
/** The share of these requests that must have been refused. */
export const ATTACK_REFUSED_SHARE = 0.9
/** One address counts for at most this share of those requests. So a few addresses cannot raise the price for others. */
export const ATTACK_SOURCE_SHARE = 0.05
/** Addresses that are counted for each pattern. Further ones always count. */
export const SOURCES_MAX = 256
/** This many times as many requests raise the alert also if they have no common pattern. */
export const FLOOD_FACTOR = 4
/** Patterns that an isolate counts, and attacks that it remembers. Above: the least busy pattern is replaced. */
export const PATTERNS_MAX = 64
/** An attack must solve the hardest proofs of work for this long. If it still goes on, it is blocked. */
export const ATTACK_PROOF_OF_WORK_MS = 60_000
export const ATTACK_BLOCK_MS = 600_000
/** An attack that is not blocked ends after this time without a full window. */
export const ATTACK_QUIET_MS = 30_000
/** An isolate raises the alert about an attack this often, and each time for this long. */
export const ATTACK_ALERT_EVERY_MS = 30_000
export const ATTACK_ALERT_MS = 120_000
/** Honest users may share the pattern of an attack. So each address can still make the requests of two page loads in a block. */
export const BLOCKED_ADDRESS_RATE = { perSecond: 8_000 / ATTACK_BLOCK_MS, burst: 8 }
/** A blocked caller is asked to wait this long at most. */
export const BLOCKED_RETRY_MS = 30_000

/** The share of the cap that raises an alert. */
export const CAP_ALERT_SHARE = 0.8
/** The alert ends this long after the connections were last above that share. */
export const CAP_ALERT_MS = 900_000
/** An isolate adds up a network's connections at most this often. */
export const SUM_EVERY_MS = 10_000
/** While the metrics service does not answer, an isolate uses a sum of up to this age. Then it gives no new passes. */
export const SUM_KEPT_MS = 60_000
export const SUM_ANSWER_MS = 2_000
/** Networks whose sums an isolate keeps. Above: the oldest sum is deleted. */
export const SUMS_MAX = 1_024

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
