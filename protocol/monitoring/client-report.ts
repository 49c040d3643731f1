// A client's report to a room, once a period: its links in this room, and how many of its messages arrived since the
// last report. It travels as a message to the feature `network` of the room. README.md says when it is sent.

import { Reader, WireError, Writer } from '../core/base/bytes.ts'
import { CLIENT_COUNTS, type ClientCounts } from './client-counts.ts'
import { REPORT_LINKS_MAX, REPORT_RTT_MAX_MS } from './limits.ts'

/** A link as one end sees it. */
export interface ReportedLink {
  /** The address of the other peer in this room. */
  readonly address: number
  readonly direct: boolean
  readonly roundTripMs: number | undefined
}

export interface ClientReport {
  /** True if all of the client's cryptography is the platform's. */
  readonly native: boolean
  /** Messages to peers since the last report that were acknowledged. `failed` counts those that were not acknowledged in time. */
  readonly delivered: number
  readonly failed: number
  readonly counts?: ClientCounts
  readonly links: readonly ReportedLink[]
}

const NATIVE = 1
const HAS_COUNTS = 2
const DIRECT = 1
const NOT_KNOWN = 0xffff
const U32_MAX = 0xffff_ffff

export function encodeReport(report: ClientReport): Uint8Array<ArrayBuffer> {
  const { native, delivered, failed, counts, links } = report
  if (links.length > REPORT_LINKS_MAX) throw new RangeError(`a report has at most ${REPORT_LINKS_MAX} links`)
  const to = new Writer(9 + 7 * links.length).u8((native ? NATIVE : 0) | (counts ? HAS_COUNTS : 0))
  for (const count of [delivered, failed]) to.u32(Math.min(count, U32_MAX))
  if (counts !== undefined) writeCounts(counts, to)
  for (const { address, direct, roundTripMs } of links) {
    const rtt =
      roundTripMs === undefined
        ? NOT_KNOWN
        : Math.min(Math.max(0, Math.round(roundTripMs)), REPORT_RTT_MAX_MS)
    to.u32(address)
      .u8(direct ? DIRECT : 0)
      .u16(rtt)
  }
  return to.done()
}

export function tryDecodeReport(bytes: Uint8Array): ClientReport | undefined {
  try {
    return decodeReport(bytes)
  } catch (error) {
    if (error instanceof WireError) return undefined
    throw error
  }
}

function decodeReport(bytes: Uint8Array): ClientReport {
  const from = new Reader(bytes)
  const flags = from.u8()
  if (flags > (NATIVE | HAS_COUNTS)) throw new WireError('bad-value')
  const [delivered, failed] = [from.u32(), from.u32()]
  const own = (flags & HAS_COUNTS) !== 0 && { counts: readCounts(from) }
  const links: ReportedLink[] = []
  while (from.remaining > 0) {
    if (links.length === REPORT_LINKS_MAX) throw new WireError('bad-value')
    const address = from.u32()
    const direct = flag(from.u8())
    const rtt = from.u16()
    links.push({ address, direct, roundTripMs: rtt === NOT_KNOWN ? undefined : rtt })
  }
  return { native: (flags & NATIVE) !== 0, delivered, failed, ...own, links }
}

function writeCounts(counts: ClientCounts, to: Writer): void {
  const named = [...CLIENT_COUNTS.entries()].filter(([, name]) => counts[name] !== undefined)
  to.u8(named.length)
  for (const [number, name] of named) to.u8(number).u32(Math.min(counts[name] ?? 0, U32_MAX))
}

/** Skips the counts of later versions. */
function readCounts(from: Reader): ClientCounts {
  const counts: ClientCounts = {}
  for (let left = from.u8(); left > 0; left--) {
    const [name, count] = [CLIENT_COUNTS[from.u8()], from.u32()]
    if (name !== undefined) counts[name] = count
  }
  return counts
}

function flag(value: number): boolean {
  if (value > 1) throw new WireError('bad-value')
  return value === 1
}

/**
 * Ranks a link by a number that is the same at both ends. A report has only the links of the lowest ranks, so both ends report the same
 * links. Ids are hashes, so any four of their bytes will do.
 */
export function pairRank(ours: Uint8Array, theirs: Uint8Array): number {
  const word = (id: Uint8Array) => new DataView(id.buffer, id.byteOffset, id.length).getUint32(id.length - 4)
  // Without the multiplication, peers with similar ids would all choose each other.
  return Math.imul(word(ours) ^ word(theirs), 0x9e37_79b1) >>> 0
}
