// Limits of the blacklist: when a peer is listed, for how long, what is stored, and how soon Workers and objects notice.

import { KIB } from '../../core/base/units.ts'

export const OFFENCE_WEIGHTS = {
  flooding: 10,
  forged: 2,
  malformed: 0.25,
  unexpected: 0.25,
  'too-large': 0.25,
  // A thousand refused writes lead to a listing. An honest client stops when its quota is full.
  'over-quota': 0.01,
} as const
/** A peer is listed at this weight: one flood, six forgeries, or fifty malformed frames within minutes. Honest clients never reach it. */
export const OFFENCE_LISTED_AT = 10
/** The weight of a peer halves in this time. So a bug that strikes now and then never adds up to a listing. */
export const OFFENCE_HALF_LIFE_MS = 600_000
/** An object reports a peer at this weight. A listing takes at most four reports, and a single malformed frame causes none. */
export const OFFENCE_REPORTED_AT = OFFENCE_LISTED_AT / 4
/** Peers whose offences an object counts. Above it, the peer with the oldest last offence is forgotten. */
export const OFFENDERS_GATHERED_MAX = 1_024

/** How long the first listing of a peer lasts, the second, and so on. The last value is for all later ones. */
export const LISTING_TERMS_MS = [60_000, 600_000, 3_600_000, 86_400_000] as const
/** Each period of this length without a new listing forgives one strike. The next listing is then a step shorter. */
export const LISTING_FORGIVEN_MS = 86_400_000

/** Offenders that a network stores, listed or not: 4,096 × 200 bytes. Above it, peers without a listing are forgotten first. */
export const OFFENDERS_KNOWN_MAX = 4_096
/** Automatic bans that a network stores, times `BUDGET_SCALE`. Each writes up to four rows. Above: they are kept only in memory. */
export const STORED_BANS = { perSecond: 1 / 1_800, burst: 30 } as const
/** The length of an administrator's note on a listing. */
export const LISTING_NOTE_LENGTH_MAX = 500
/** The size of a request that lists a peer. A larger one is refused as `too-large`. */
export const LISTING_BODY_BYTES_MAX = 4 * KIB
/** The latest time that a `Date` can hold. A listing without an end has `null` instead. */
export const LISTING_UNTIL_MS_MAX = 8_640_000_000_000_000

/** A join, a busy object and a banned peer refresh a copy of the list that is older than this. */
export const COPY_FRESH_MS = 30_000
/** Any message or HTTP request refreshes a copy that is older than this. A quiet room therefore costs at most 12 requests an hour. */
export const COPY_QUIET_MS = 300_000
/** An object counts as busy after this many messages. Cloudflare bills them as five requests, and the check adds one. */
export const MESSAGES_PER_CHECK = 100
/** The backoff after a fetch of the list that failed or has not been answered yet. */
export const FETCH_PAUSE_MS = 10_000
/** Copies that an isolate keeps, each up to 4,096 × 80 bytes and mostly empty. Above it, the cache is cleared. */
export const COPIES_MAX = 256
