// Adds up the largest parts that one socket's attachment in a room can have.

import { serialize } from 'node:v8'
import { expect, it } from 'vitest'
import { USER_BYTES_MAX } from '../../../../protocol/core/access/access.ts'
import { REGIONS } from '../../../../protocol/core/edge/regions.ts'
import { peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import { REFUSAL } from '../../../../protocol/core/wire/frame-registry.ts'
import {
  CONSENSUS_COUNTS,
  COUNTED_ERRORS,
  TRAFFIC_COUNTS,
} from '../../../../protocol/features/monitoring/client-report.ts'
import { REPORT_LINKS_MAX } from '../../../../protocol/features/monitoring/limits.ts'
import { encodeNote } from '../../../../protocol/features/monitoring/member-reports.ts'
import { RoomMonitor } from '../../../../protocol/features/monitoring/room-monitor.ts'
import { ORIGIN_BYTES } from '../../../../protocol/rooms/origin.ts'
import {
  CREDENTIALS_BYTES_MAX,
  METADATA_BYTES_MAX,
  NOTE_LENGTH_MAX,
  SAVED_TAIL_BYTES_MAX,
} from '../../../../protocol/rooms/server/limits.ts'
import { newMember, packMember } from '../../../../protocol/rooms/server/member.ts'
import { idOf } from '../summaries.ts'

/** The platform throws if an attachment is larger. */
const ATTACHMENT_BYTES_MAX = 16_384
const LARGE = 2 ** 32 - 2
const NOW_MS = 1_800_000_000_000

function largestNote(): string {
  const link = {
    address: LARGE,
    direct: false,
    roundTripMs: 65_534,
    jitterMs: 65_534,
    loss: 0.995,
    bandwidthKbps: LARGE,
    reliability: 0.995,
  }

  const times = [
    'watchedMs',
    'offlineMs',
    'directEnded',
    'directSeconds',
    'relayEnded',
    'relaySeconds',
  ]

  const names = [...times, ...COUNTED_ERRORS, ...TRAFFIC_COUNTS, ...CONSENSUS_COUNTS]
  const report = {
    native: false,
    delivered: LARGE,
    failed: LARGE,
    links: Array.from({ length: REPORT_LINKS_MAX }, () => link),
    counts: Object.fromEntries(names.map((name) => [name, LARGE])),
  }

  const monitor = new RoomMonitor(60_000, { isGroup: true })
  const outsideLink = { peer: peerIdText(idOf(1)), direct: false, roundTripMs: 65_534 }
  const outsideLinks = Array.from({ length: REPORT_LINKS_MAX }, () => outsideLink)
  const queueDepth = { critical: LARGE, high: LARGE, normal: LARGE, low: LARGE }
  monitor.receiveCondition(0, { status: 'unhealthy', queueDepth }, NOW_MS)

  for (const [address, region] of [...REGIONS, 'unknown' as const].entries()) {
    monitor.receive(address, region, report, NOW_MS, outsideLinks)
  }

  for (let address = 100; address < 200; address++) {
    monitor.removeMember({ address, peer: idOf(address) }, 'lost', NOW_MS)
  }

  const note = monitor.createNoteWithRoomState(0)
  const { counts } = note.room
  const refusals = Object.keys(REFUSAL).map((code) => `refused ${code}`)
  for (const name of [...Object.keys(counts), ...refusals, 'messages', 'bytes', 'dropped']) {
    counts[name] = LARGE
  }

  return encodeNote({ ...note, version: LARGE })
}

it('the largest note stays within its part of an attachment', () => {
  expect(largestNote().length).toBeLessThanOrEqual(NOTE_LENGTH_MAX)
})

it('the largest record, note and lease fit into one attachment', () => {
  const listing = {
    address: LARGE,
    peer: idOf(1),
    session: new Uint8Array(16),
    state: 'connected',
    sinceMs: NOW_MS,
    changedAtMs: NOW_MS,
    mark: { number: LARGE, seenAtMs: NOW_MS },
    credentials: new Uint8Array(CREDENTIALS_BYTES_MAX),
    metadata: new Uint8Array(ORIGIN_BYTES + METADATA_BYTES_MAX),
  } as const

  // No saved tail is longer than this one, which is packed without the limit.
  const member = newMember(listing, NOW_MS)
  member.tail.push({ atMs: NOW_MS, frame: new Uint8Array(SAVED_TAIL_BYTES_MAX) })
  const record = packMember(member, Number.MAX_SAFE_INTEGER)

  // One character beyond Latin-1 makes V8 store two bytes for each.
  const user = '€'.padEnd(USER_BYTES_MAX)
  const lease = { peer: peerIdText(idOf(1)), denied: 15, user, lifetimeMs: LARGE, untilMs: NOW_MS }

  const attachment = [[record, largestNote().padEnd(NOTE_LENGTH_MAX)], lease]
  expect(serialize(attachment).length).toBeLessThanOrEqual(ATTACHMENT_BYTES_MAX)
})
