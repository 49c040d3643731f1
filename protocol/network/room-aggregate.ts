// Adds up the summaries that rooms send to one registry. They are in memory only, because rooms report again in each period.

import { equalBytes } from '../core/wire/bytes.ts'
import { idNumber, type PeerSketch, SketchMaker } from './cardinality-sketch.ts'
import { type Gauges, History, type HistoryPoint, windowMs } from './history.ts'
import { addRoundTrips, bucketOf, NO_ROUND_TRIPS, type RoundTrips } from './latency-histogram.ts'
import {
  REGISTRY_MEMBERS_MAX,
  REGISTRY_ROOMS_MAX,
  REPORT_SILENT_PERIODS,
  SUMMARY_KEPT_PERIODS,
} from './limits.ts'
import { idAt, linksOf, NATIVE, type RegionName, type RoomSummary, regionName } from './room-summary.ts'
import type { DhtView } from './shard-statistics.ts'
import { sampleTopology, type TopologyPart } from './topology.ts'
import type { TrafficCounts } from './traffic-counts.ts'

export interface LinkSums {
  readonly direct: number
  readonly relay: number
  /** Links that only one end has reported. They are not in `direct` or `relay`. */
  readonly oneSided: number
  readonly roundTrips: RoundTrips
}

/** The totals of a registry's rooms. */
export interface RegistryView {
  /** When a room last reported. Null if none did lately. */
  readonly toldAtMs: number | null
  readonly rooms: number
  /** The members of all rooms. `named`: how many of them are in the sketch. */
  readonly members: number
  readonly named: number
  readonly sketch: PeerSketch
  readonly links: LinkSums
  readonly counts: TrafficCounts
  readonly history: readonly HistoryPoint[]
  /** Absent in a view of the rooms alone. */
  readonly dht?: DhtView
}

export interface PeerInRoom {
  readonly room: string
  readonly region: RegionName
  readonly sinceMs: number
  readonly seenAtMs: number
  readonly native: boolean | null
  readonly links: readonly {
    readonly peer: Uint8Array
    readonly path: 'direct' | 'relay'
    readonly rttMs: number | null
    readonly oneSided: boolean
  }[]
}

interface Kept {
  readonly summary: RoomSummary
  readonly links: LinkSums
  readonly untilMs: number
}

export class RoomAggregate {
  readonly #everyMs: number
  readonly #history: History
  /** By name, the most recent summary last. */
  readonly #rooms = new Map<string, Kept>()
  #named = 0
  #toldAtMs: number | null = null

  constructor(everyMs: number, history: readonly HistoryPoint[] = []) {
    this.#everyMs = everyMs
    this.#history = new History(everyMs, history)
  }

  hear(summary: RoomSummary, nowMs: number): void {
    this.#forget(summary.room)
    this.#toldAtMs = nowMs
    if (summary.members > 0) this.#keep(summary, nowMs)
    this.#roll(nowMs)
    this.#history.add(summary.counts, summary.fromMs, summary.atMs)
  }

  view(nowMs: number): RegistryView {
    this.#roll(nowMs)
    const maker = new SketchMaker()
    let members = 0
    for (const { summary } of this.#rooms.values()) {
      members += summary.members
      for (let at = 0; at < summary.regions.length; at++)
        maker.add(idNumber(summary.ids, at * 32), summary.regions[at] ?? 0)
    }
    return {
      toldAtMs: this.#toldAtMs,
      rooms: this.#rooms.size,
      members,
      named: this.#named,
      sketch: maker.done(),
      links: this.#links(),
      counts: this.#history.since(nowMs - windowMs(this.#everyMs)),
      // A point is complete one period later, when all rooms have reported it.
      history: this.#history.points(nowMs - this.#everyMs),
    }
  }

  topology(limit: number, nowMs: number): TopologyPart {
    this.#expire(nowMs)
    return sampleTopology(this.summaries(), limit)
  }

  /** Returns the rooms of a peer, and its links there. */
  peer(id: Uint8Array, nowMs: number): readonly PeerInRoom[] {
    this.#expire(nowMs)
    return [...this.summaries()].flatMap((summary) => peerIn(summary, id) ?? [])
  }

  /** Returns the whole history, to store it on disk. */
  history(): readonly HistoryPoint[] {
    return this.#history.points()
  }

  *summaries(): Iterable<RoomSummary> {
    for (const { summary } of this.#rooms.values()) yield summary
  }

  #keep(summary: RoomSummary, nowMs: number): void {
    const all = this.#named + summary.regions.length <= REGISTRY_MEMBERS_MAX
    const kept = all ? summary : withoutNames(summary)
    // A single member reports only every fifth period, and nothing else wakes its room.
    const periods = SUMMARY_KEPT_PERIODS * (summary.members === 1 ? REPORT_SILENT_PERIODS : 1)
    const untilMs = nowMs + periods * this.#everyMs
    this.#rooms.set(summary.room, { summary: kept, links: sumLinks(summary), untilMs })
    this.#named += kept.regions.length
    const [oldest] = this.#rooms.keys()
    if (this.#rooms.size > REGISTRY_ROOMS_MAX && oldest !== undefined) this.#forget(oldest)
  }

  #forget(room: string): void {
    this.#named -= this.#rooms.get(room)?.summary.regions.length ?? 0
    this.#rooms.delete(room)
  }

  #expire(nowMs: number): void {
    for (const [room, { untilMs }] of this.#rooms) if (untilMs <= nowMs) this.#forget(room)
    const remembered = windowMs(this.#everyMs)
    if (this.#rooms.size === 0 && this.#toldAtMs !== null && this.#toldAtMs <= nowMs - remembered)
      this.#toldAtMs = null
  }

  #roll(nowMs: number): void {
    this.#expire(nowMs)
    this.#history.roll(nowMs, () => this.#gauges())
  }

  #gauges(): Gauges {
    const { direct, relay, roundTrips } = this.#links()
    let peers = 0
    for (const { summary } of this.#rooms.values()) peers += summary.members
    return { peers, rooms: this.#rooms.size, direct, relay, roundTrips }
  }

  #links(): LinkSums {
    let sum: LinkSums = NO_LINKS
    for (const { links } of this.#rooms.values()) sum = addLinks(sum, links)
    return sum
  }
}

export const NO_LINKS: LinkSums = { direct: 0, relay: 0, oneSided: 0, roundTrips: NO_ROUND_TRIPS }

export function addLinks(a: LinkSums, b: LinkSums): LinkSums {
  return {
    direct: a.direct + b.direct,
    relay: a.relay + b.relay,
    oneSided: a.oneSided + b.oneSided,
    roundTrips: b.roundTrips === NO_ROUND_TRIPS ? a.roundTrips : addRoundTrips(a.roundTrips, b.roundTrips),
  }
}

function sumLinks(summary: RoomSummary): LinkSums {
  if (summary.links.length === 0) return NO_LINKS
  const roundTrips = [...NO_ROUND_TRIPS]
  let [direct, relay, oneSided] = [0, 0, 0]
  for (const link of linksOf(summary)) {
    if (link.oneSided) {
      oneSided++
      continue
    }
    if (link.path === 'direct') direct++
    else relay++
    if (link.rttMs === null) continue
    const bucket = bucketOf(link.rttMs)
    roundTrips[bucket] = (roundTrips[bucket] ?? 0) + 1
  }
  return { direct, relay, oneSided, roundTrips }
}

const NOTHING = new Uint8Array()

function withoutNames(summary: RoomSummary): RoomSummary {
  return {
    ...summary,
    ids: NOTHING,
    regions: NOTHING,
    native: NOTHING,
    sinceMs: new Float64Array(),
    links: new Uint32Array(),
  }
}

function peerIn(summary: RoomSummary, id: Uint8Array): PeerInRoom | undefined {
  const { ids, regions, sinceMs, native, room, atMs } = summary
  let place = 0
  while (place < regions.length && !equalBytes(idAt(ids, place), id)) place++
  if (place === regions.length) return undefined
  const own: PeerInRoom['links'][number][] = []
  for (const { a, b, path, rttMs, oneSided } of linksOf(summary)) {
    if (a === place || b === place) own.push({ peer: idAt(ids, a === place ? b : a), path, rttMs, oneSided })
  }
  return {
    room,
    region: regionName(regions[place] ?? 0),
    sinceMs: sinceMs[place] ?? 0,
    seenAtMs: atMs,
    native: native[place] === NATIVE.unknown ? null : native[place] === NATIVE.yes,
    links: own,
  }
}
