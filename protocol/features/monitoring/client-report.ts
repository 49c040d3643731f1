// The report that a client sends to each of its rooms: its links in that room, how many of
// its messages were delivered, and counters for its offline time, path changes and errors. It is
// sent as a message to the room's `network` feature. See README.md.

import { unlessMalformed } from '../../core/base/formats/basic-codecs.ts'
import { Reader, Writer } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import type { LinkQuality } from '../../core/link/link-meter.ts'
import { REPORT_LINKS_MAX } from './limits.ts'

/** Reported round-trip times are capped at this value. The next value, 0xffff, means unknown. */
export const REPORT_RTT_MAX_MS = 65_534

/**
 * Errors that the application causes itself, such as `aborted`, are not counted. This list and the
 * next two are part of the wire format, so see `CLIENT_COUNTS` before you change them.
 */
export const COUNTED_ERRORS = [
  'timeout',
  'version-mismatch',
  'edge-unreachable',
  'not-allowed',
  'room-full',
  'rate-limited',
  'too-large',
  'queue-full',
  'peer-unreachable',
  'mailbox-full',
  'unverified',
  'storage-failed',
  'reset',
  'quota',
] as const

/** The number of messages that a client has `received` from peers, and the bytes each way. */
export const TRAFFIC_COUNTS = ['received', 'sentBytes', 'receivedBytes'] as const

/**
 * A client's part in agreements. It was a voter on `ballots` decisions, and voted on `votes` of
 * them. Its own proposals led to `decisions`, which together took `decisionMs`.
 */
export const CONSENSUS_COUNTS = ['ballots', 'votes', 'decisions', 'decisionMs'] as const

/**
 * The counters that a client reports about itself. On the wire, a counter is identified by its
 * index here. A new name must go at the very end, because extending one of the lists in the middle
 * would renumber all that follow.
 */
const CLIENT_COUNTS = [
  // The time that the report covers, and how much of it the client was offline.
  'watchedMs',
  'offlineMs',
  // How many links left each path, and how long they had been on it in total.
  'directEnded',
  'directSeconds',
  'relayEnded',
  'relaySeconds',
  ...COUNTED_ERRORS,
  ...TRAFFIC_COUNTS,
  ...CONSENSUS_COUNTS,
] as const

export type ClientCountName = (typeof CLIENT_COUNTS)[number]
export type ClientCounts = Partial<Record<ClientCountName, number>>

/** A link as one end sees it. */
export interface ReportedLink extends LinkQuality {
  /** The address of the other peer in this room. */
  readonly address: number
  readonly direct: boolean
  readonly roundTripMs: number | undefined
}

export interface ClientReport {
  /** True if all of the client's cryptography uses native implementations. */
  readonly native: boolean
  /** True if the report has no news, so that it can wait for the room's next summary. */
  readonly isRoutine?: boolean
  /** True if the room should send a summary anyway, unless it has sent one within this period. */
  readonly isHeartbeat?: boolean
  /**
   * How many messages to peers were acknowledged since the last report. `failed` counts those that
   * were not acknowledged in time.
   */
  readonly delivered: number
  readonly failed: number
  readonly counts?: ClientCounts
  /** Encoded by telemetry.ts. */
  readonly telemetry?: Uint8Array | undefined
  readonly links: readonly ReportedLink[]
}

// The bits of a report's first byte.
const NATIVE = 1
const HAS_COUNTS = 2
const HAS_TELEMETRY = 4
const ROUTINE = 8
const HEARTBEAT = 16

/** A counter saturates instead of overflowing. */
export const counterCodec = t.mapped(t.u32, Number, (count) =>
  Math.min(Math.round(count), t.u32.max),
)

/** Encodes a measurement as a whole number of steps. More than `maxSteps` means unknown. */
const measurementCodec = (codec: t.Codec<number>, maxSteps: number, stepsPerUnit = 1) =>
  t.mapped(
    codec,
    (raw) => (raw > maxSteps ? undefined : raw / stepsPerUnit),
    (value) => {
      if (value === undefined) {
        return maxSteps + 1
      }

      const steps = Math.round(value * stepsPerUnit)
      return Math.min(Math.max(0, steps), maxSteps)
    },
  )

export const millisecondsCodec = measurementCodec(t.u16, REPORT_RTT_MAX_MS)
/** A fraction from 0 to 1, in steps of half a percent. */
const fractionCodec = measurementCodec(t.u8, /* maxSteps */ 200, /* stepsPerUnit */ 200)

const headCodec = t.record({
  flags: t.atMost(t.u8, NATIVE | HAS_COUNTS | HAS_TELEMETRY | ROUTINE | HEARTBEAT),
  delivered: counterCodec,
  failed: counterCodec,
})

const linkCodec: t.Codec<ReportedLink> = t.record({
  address: t.u32,
  direct: t.flag,
  roundTripMs: millisecondsCodec,
  jitterMs: millisecondsCodec,
  loss: fractionCodec,
  bandwidthKbps: measurementCodec(t.u32, t.u32.max - 1),
  reliability: fractionCodec,
})
const linksCodec = t.list(linkCodec, { max: REPORT_LINKS_MAX })
const telemetryCodec = t.sized(t.rest)

/** Unknown counters come from newer clients, and are skipped. */
const countsCodec = t.mapped(
  t.list(t.record({ index: t.u8, count: counterCodec }), { count: t.u8 }),
  (entries): ClientCounts =>
    Object.fromEntries(
      entries
        .filter(({ index }) => index in CLIENT_COUNTS)
        .map(({ index, count }) => [CLIENT_COUNTS[index], count]),
    ),
  (counts) =>
    CLIENT_COUNTS.flatMap((name, index) =>
      counts[name] === undefined ? [] : { index, count: counts[name] },
    ),
)

export function encodeReport(report: ClientReport): Uint8Array<ArrayBuffer> {
  const { native, isRoutine, isHeartbeat, counts, telemetry, links } = report
  if (links.length > REPORT_LINKS_MAX) {
    throw new RangeError(`a report has at most ${REPORT_LINKS_MAX} links`)
  }

  const writer = new Writer()
  const flags =
    (native ? NATIVE : 0) |
    (counts ? HAS_COUNTS : 0) |
    (telemetry ? HAS_TELEMETRY : 0) |
    (isRoutine ? ROUTINE : 0) |
    (isHeartbeat ? HEARTBEAT : 0)
  headCodec.write({ ...report, flags }, writer)

  if (counts !== undefined) {
    countsCodec.write(counts, writer)
  }

  if (telemetry !== undefined) {
    telemetryCodec.write(telemetry, writer)
  }

  linksCodec.write(links, writer)
  return writer.done()
}

/**
 * Decodes a report, or returns undefined if it is malformed. Encoding and decoding do not share one
 * codec, because pages only encode, and should not have to download the decoder.
 */
export function tryDecodeReport(bytes: Uint8Array): ClientReport | undefined {
  return unlessMalformed(() => {
    const reader = new Reader(bytes)
    const { flags, delivered, failed } = headCodec.read(reader)
    const has = (flag: number) => (flags & flag) !== 0

    const routine = has(ROUTINE) ? { isRoutine: true } : {}
    const heartbeat = has(HEARTBEAT) ? { isHeartbeat: true } : {}
    const counts = has(HAS_COUNTS) ? { counts: countsCodec.read(reader) } : {}
    const telemetry = has(HAS_TELEMETRY) ? { telemetry: telemetryCodec.read(reader) } : {}
    const links = linksCodec.read(reader)

    return {
      native: has(NATIVE),
      delivered,
      failed,
      ...routine,
      ...heartbeat,
      ...counts,
      ...telemetry,
      links,
    }
  })
}

/**
 * Ranks a link in a way that both ends agree on. A report includes only the lowest-ranked links, so
 * both ends tend to report the same ones. Peer ids are hashes, so any four of their bytes are
 * random enough.
 */
export function pairRank(ours: Uint8Array, theirs: Uint8Array): number {
  const lastWord = (id: Uint8Array) =>
    new DataView(id.buffer, id.byteOffset, id.length).getUint32(id.length - 4)
  // The multiplication scrambles the order. With XOR alone, peers with similar ids would all report
  // the links among themselves.
  return Math.imul(lastWord(ours) ^ lastWord(theirs), 0x9e37_79b1) >>> 0
}
