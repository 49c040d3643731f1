// Builds room reports for tests, with given members and links.

import type { Metrics } from '../../../protocol/core/edge/metrics.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import type {
  Path,
  RegionName,
  ReportedRoom,
} from '../../../protocol/features/monitoring/room-detail.ts'

/**
 * Returns the id of a peer. Ids are evenly spread, as hashes are, and depend only on the number.
 */
export function idOf(number: number): Uint8Array {
  const id = new Uint8Array(32)
  const view = new DataView(id.buffer)

  for (let at = 0; at < 32; at += 4) {
    view.setUint32(
      at,
      Math.imul(number * 32 + at + 1, 0x9e37_79b1) ^ Math.imul(number + at, 0x85eb_ca6b),
    )
  }

  view.setUint32(28, number)
  return id
}

export type TestLink = readonly [
  a: number,
  b: number,
  state?: { path?: Path; rttMs?: number; oneSided?: boolean },
]

export interface TestRoom {
  readonly room?: string
  readonly members?: readonly number[]
  readonly regions?: readonly RegionName[]
  readonly links?: readonly TestLink[]
  readonly counts?: Metrics
}

export function summaryOf(of: TestRoom = {}): ReportedRoom & { readonly counts: Metrics } {
  const { room: name = 'lobby', members = [], regions = [], links = [], counts = {} } = of
  const detail: ReportedRoom['detail'] = {
    size: members.length,
    members: members.map((number, at) => [
      peerIdText(idOf(number)),
      regions[at] ?? 'unknown',
      1_000 + at,
      true,
    ]),
    links: links.map(([a, b, state]) => [
      a,
      b,
      state?.path ?? 'direct',
      state?.rttMs ?? 20,
      state?.oneSided ?? false,
    ]),
  }

  return { name, reportedAtMs: 9, detail, counts }
}
