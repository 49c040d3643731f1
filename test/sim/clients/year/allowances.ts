// How much more the last month may cost than the second. Only two things can explain a difference:
// documents have grown, and users have more listed devices. The edge cannot tell a wiped device
// from one in a drawer, so it gets mail until it is removed or replaced. Nothing is allowed for the
// time that has passed, or for the number of past messages, edits, sessions or devices.

import { MAIL_SESSIONS_MAX } from '../../../../protocol/mail/limits.ts'
import type { Costs } from './costs.ts'
import type { Inventory } from './office.ts'
import { MAIL_PER_SESSION, type Workplace } from './workplace.ts'

/** Latencies have jitter, and logs are compacted on different days of the two months. */
const TOLERANCE = 0.05
/**
 * Memory also varies between runs with the same seed. And a month has so few openings that one more
 * round trip in one of them adds 3%.
 */
const COARSE_TOLERANCES: Costs = { 'bytes of memory': 0.1, 'opening ms': 0.1 }

const SESSIONS_PER_MONTH = 4
/** A log has its checkpoint and two backups, and its entries repeat the document's deletions. */
const COPIES_AT_EDGE = 4
/** From heap snapshots: Yjs's objects take 29 times their encoded size, and our index of them 7. */
const MEMORY_PER_ENCODED_BYTE = 36
/** A session consists of many short arrays, and each has about 200 bytes of overhead. */
const MEMORY_PER_KEY_BYTE = 2

/** A device's published prekeys, and the part of them that a sender fetches. */
const PREKEYS_BYTES = 90_000
const BUNDLE_BYTES = 8_000
/** An envelope that introduces its sender, as all do until the device answers. */
const ENVELOPE_BYTES = 16_384
/** The average message waits for this share of a month before it expires. */
const WAITING_SHARE = 0.4
/**
 * What each sender stores for a device that does not answer: one introduction, and a session for
 * each time that an introduction has expired, up to the limit.
 */
const SESSION_BYTES = 9_150 + MAIL_SESSIONS_MAX * 2_560
const CONTACTS = 4

export interface Month {
  readonly costs: Costs
  readonly inventory: Inventory
}

export function compareMonths(early: Month, late: Month, workplaces: readonly Workplace[]) {
  const allowances = explainedGrowth(early.inventory, late.inventory, workplaces)

  return Object.entries(late.costs).map(([name, cost]) => {
    const before = early.costs[name] ?? 0
    const tolerance = COARSE_TOLERANCES[name] ?? TOLERANCE
    const limit = Math.round(before * (1 + tolerance) + (allowances[name] ?? 0))

    return {
      // A cost that has halved would mean that its meter is broken.
      isExplained: cost > before / 2 && cost <= limit,
      summary: `${name}: ${before} → ${cost}, at most ${limit}`,
    }
  })
}

function explainedGrowth(
  early: Inventory,
  late: Inventory,
  workplaces: readonly Workplace[],
): Costs {
  const devices = workplaces.length
  const devicesPerUser = devices / new Set(workplaces.map(({ person }) => person)).size
  const veterans = workplaces.filter(({ habits }) => habits.isVeteran).length
  const pageLoads =
    SESSIONS_PER_MONTH * workplaces.filter(({ habits }) => habits.afterwards !== 'sleeps').length

  const content = late.contentBytes - early.contentBytes
  const contentPerDevice = late.contentBytesPerUser - early.contentBytesPerUser

  const addedDevices = Math.max(0, late.listedDevices - early.listedDevices)
  const envelopes = addedDevices * devicesPerUser * SESSIONS_PER_MONTH * MAIL_PER_SESSION
  const keysPerDevice = (addedDevices * CONTACTS * devicesPerUser * SESSION_BYTES) / devices

  // An envelope takes a request for prekeys and a put. We allow each of the two to call three
  // objects, and to write two rows.
  return {
    'Worker requests': 2 * envelopes,
    'object requests': 6 * envelopes,
    'rows written': 4 * envelopes,
    'signatures verified': envelopes,
    'bytes downloaded': devices * SESSIONS_PER_MONTH * contentPerDevice + envelopes * BUNDLE_BYTES,
    'bytes read from disk': pageLoads * (contentPerDevice + keysPerDevice),
    'bytes in logs': COPIES_AT_EDGE * content,
    'bytes in mailboxes': addedDevices * PREKEYS_BYTES + envelopes * WAITING_SHARE * ENVELOPE_BYTES,
    'bytes on devices': devices * (contentPerDevice + keysPerDevice),
    'bytes of memory':
      veterans * (MEMORY_PER_ENCODED_BYTE * contentPerDevice + MEMORY_PER_KEY_BYTE * keysPerDevice),
  }
}
