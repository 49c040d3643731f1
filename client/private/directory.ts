// This client's copy of the edge's directory of *hops*, the peers that forward private messages.
// Each hop serves in one layer (entry, middle or delivery), and publishes its encryption keys as
// signed *records*. The client polls the whole directory at a fixed rate, so its requests reveal
// nothing about what it sends or receives.
//
// The edge serves a snapshot, which it renews once per polling interval. Senders do not use a new
// snapshot at once. They all switch to it at the same later time, so that they see the same hops.
// To save traffic, the edge omits a hop's records if they have not changed since our last poll.
//
// Time is counted in *ticks* of a few seconds on the edge's clock (edge-clock.ts), which each
// response sets. Times named `local` are on this device's own clock.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import { isPeerId, type PeerId } from '../../protocol/core/identity/peer-id.ts'
import { type HopKey, readHopRecord } from '../../protocol/private/crypto/hop-record.ts'
import {
  type Hop,
  type HopList,
  hopsIn,
  LAYERS,
  type ListedHop,
} from '../../protocol/private/directory.ts'
import { LAYER_HOPS_MAX, POLL_TICKS, WARM_UP_TICKS } from '../../protocol/private/limits.ts'
import { type FeatureHost, nowMs as localNowMs } from '../core/index.ts'
import { watchClock } from '../core/internals.ts'
import { EdgeClock } from './edge-clock.ts'
import { requestEdge } from './requests.ts'

interface KeyedHop extends Hop {
  /** The verified keys from the hop's records. */
  readonly keys: readonly HopKey[]
  /** When the hop published those records, or undefined if we lack them. */
  readonly recordsAtMs: number | undefined
}

interface Snapshot {
  /** The tick at which all senders switch to this snapshot. */
  readonly fromTick: number
  readonly hops: readonly KeyedHop[]
  readonly digest: Uint8Array
}

interface ListResponse {
  readonly list: HopList
  readonly localRequestedAtMs: number
}

const OPEN_RETRY_MS = 1_000
/** The time that a poll may take before the directory counts as out of date. */
const POLL_GRACE_TICKS = 2
/** A hop has one key for the current period, and possibly another for the next. */
const RECORDS_MAX = 2
/** Asking for the records since this time returns all of them. */
const BEGINNING_MS = 0
/** The shortest tick that an edge may be configured with. */
const TICK_MS_MIN = 100
/** How many snapshots we remember besides the newest. */
const OLD_SNAPSHOTS_MAX = 3

export class Directory {
  readonly clock: EdgeClock
  /** How many ticks a hop's key is valid. */
  readonly keyTicks: number
  readonly #host: FeatureHost
  readonly #closed: AbortSignal
  #newestHops: readonly KeyedHop[] = []
  /** Oldest first. There is at least one as soon as `open` has resolved. */
  #snapshots: readonly Snapshot[] = []
  /** When the edge took the last snapshot that we read. It omits older records from its answers. */
  #recordsSinceMs = BEGINNING_MS
  #localAnsweredAtMs = 0
  readonly #confirmationHandlers: ((ids: readonly string[]) => void)[] = []

  /** The edge's first response fixes the length of a tick and the lifetime of keys. */
  private constructor(host: FeatureHost, closed: AbortSignal, { tickMs, keyTicks }: HopList) {
    this.#host = host
    this.#closed = closed
    this.clock = new EdgeClock(host, closed, tickMs)
    this.keyTicks = keyTicks
  }

  /**
   * Loads the directory, retrying until the edge either returns the list or refuses the request.
   */
  static async open(host: FeatureHost, closed: AbortSignal): Promise<Directory> {
    while (true) {
      try {
        const response = await fetchList(host, BEGINNING_MS, closed)
        const directory = new Directory(host, closed, response.list)
        await directory.#applyList(response)
        directory.#startPolling()

        return directory
      } catch (error) {
        if (closed.aborted || isRefusal(error)) {
          throw error
        }

        host.report.failure('reading the directory')(error)
        await sleep(OPEN_RETRY_MS)
      }
    }
  }

  /** The newest snapshot's hops, which may not be in use yet. Hops need them to connect early. */
  get hops(): readonly Hop[] {
    return this.#newestHops
  }

  /**
   * The edge cannot tell an anonymous sender that its message has reached a mailbox. So it
   * publishes such confirmations to everyone, with the directory. Calls the handler with them after
   * each poll.
   */
  onConfirmations(handler: (ids: readonly string[]) => void): void {
    this.#confirmationHandlers.push(handler)
  }

  /** False if the edge has not answered our latest poll in time. */
  get isFresh(): boolean {
    const ageMs = localNowMs() - this.#localAnsweredAtMs
    return ageMs < (POLL_TICKS + POLL_GRACE_TICKS) * this.clock.tickMs
  }

  /** Returns the key with which the packets of this tick are encrypted to the hop. */
  findKey(id: PeerId, tick: number): Uint8Array | undefined {
    const keys = this.#snapshotAt(tick).hops.find((hop) => hop.id === id)?.keys
    return keys?.find(({ period }) => period === Math.floor(tick / this.keyTicks))?.key
  }

  /** Returns the hops that every sender's copy of the directory lists in this tick. */
  usableHops(tick = this.clock.tick): readonly Hop[] {
    return this.#snapshotAt(tick).hops.filter(({ id }) => this.findKey(id, tick) !== undefined)
  }

  /** Returns a hash of the hops and keys in use at this tick. */
  digestAt(tick: number): Uint8Array {
    return this.#snapshotAt(tick).digest
  }

  /** Returns the snapshot in use at this tick, or our oldest if we have none from that time. */
  #snapshotAt(tick: number): Snapshot {
    return (
      this.#snapshots.findLast(({ fromTick }) => fromTick <= tick) ??
      (this.#snapshots[0] as Snapshot)
    )
  }

  #startPolling(): void {
    this.clock.every(POLL_TICKS, () => this.#poll(), { afterTicks: POLL_TICKS })

    // Read the edge's time again, because the monotonic clock may have stopped while the device
    // slept. If this read fails, the next poll corrects the clock.
    const stopWatching = watchClock(
      () => void this.#poll().catch(this.#host.report.failure('reading the directory')),
    )

    if (this.#closed.aborted) {
      stopWatching()
    } else {
      this.#closed.addEventListener('abort', stopWatching)
    }
  }

  async #poll(): Promise<void> {
    const response = await fetchList(this.#host, this.#recordsSinceMs, this.#closed)
    await this.#applyList(response)
  }

  async #applyList({ list, localRequestedAtMs }: ListResponse): Promise<void> {
    if (!this.#hasValidTimes(list)) {
      throw new RangeError('the edge returned an invalid list of hops')
    }

    const { atMs: edgeNowMs, frozenAtMs: snapshotAtMs, stored: confirmationIds } = list
    this.clock.synchronize(edgeNowMs, localRequestedAtMs)
    this.#localAnsweredAtMs = localNowMs()

    await this.#addSnapshot(validHops(list), snapshotAtMs)

    for (const handler of this.#confirmationHandlers) {
      handler(confirmationIds)
    }
  }

  async #addSnapshot(listed: readonly ListedHop[], snapshotAtMs: number): Promise<void> {
    // If the edge has omitted records that we do not have, probably because we have switched edges,
    // we request all records next time.
    const lacksRecords = listed.some(
      (hop) => areRecordsOmitted(hop.records) && !this.#findKnown(hop),
    )
    this.#recordsSinceMs = lacksRecords ? BEGINNING_MS : snapshotAtMs

    const hops = await Promise.all(listed.map((hop) => this.#resolveKeys(hop)))
    this.#newestHops = hops

    const digest = await this.#host.suite.hash.sha256(...digestInput(hops, this.keyTicks))
    const fromTick = activationTick(snapshotAtMs, this.clock.tickMs)
    this.#snapshots = [...this.#snapshots.slice(-OLD_SNAPSHOTS_MAX), { fromTick, hops, digest }]
  }

  #hasValidTimes({ tickMs, keyTicks, atMs }: HopList): boolean {
    const isUnchanged = tickMs === this.clock.tickMs && keyTicks === this.keyTicks
    return isUnchanged && tickMs >= TICK_MS_MIN && keyTicks >= 1 && Number.isSafeInteger(atMs)
  }

  /** Returns our copy of a hop, unless its records have changed since. */
  #findKnown(hop: Pick<ListedHop, 'id' | 'recordsAtMs'>): KeyedHop | undefined {
    return this.#newestHops.find(
      ({ id, recordsAtMs }) => id === hop.id && recordsAtMs === hop.recordsAtMs,
    )
  }

  /** Verifies a hop's records, or reuses the keys that we have if the edge has omitted them. */
  async #resolveKeys({ records, ...hop }: ListedHop): Promise<KeyedHop> {
    if (areRecordsOmitted(records)) {
      const known = this.#findKnown(hop)
      return { ...hop, recordsAtMs: known?.recordsAtMs, keys: known?.keys ?? [] }
    }

    const readKey = (record: string) =>
      readHopRecord(this.#host.suite, hop.id, fromBase64url(record) ?? new Uint8Array())
    const keys = await Promise.all(records.slice(0, RECORDS_MAX).map(readKey))
    return { ...hop, keys: keys.filter((key) => key !== undefined) }
  }
}

async function fetchList(
  host: FeatureHost,
  sinceMs: number,
  signal: AbortSignal,
): Promise<ListResponse> {
  const localRequestedAtMs = localNowMs()
  const list = await requestEdge<HopList>(host, `hops?since=${sinceMs}`, signal)
  return { list, localRequestedAtMs }
}

function areRecordsOmitted(records: ListedHop['records']): boolean {
  return records.length === 0
}

/**
 * Returns the tick at which all senders switch to a snapshot. It is a fixed time after the start of
 * the polling interval in which the snapshot was taken, so that everyone has fetched it by then.
 */
function activationTick(snapshotAtMs: number, tickMs: number): number {
  const intervalNumber = Math.floor(snapshotAtMs / tickMs / POLL_TICKS)
  return intervalNumber * POLL_TICKS + WARM_UP_TICKS
}

/** Returns true if the edge has refused us, so that asking again would not help. */
function isRefusal(error: unknown): boolean {
  return error instanceof WaypostError && !['edge-unreachable', 'quota'].includes(error.code)
}

/** Leaves out invalid ids, repeated hops, and the hops beyond the size limit of their layer. */
function validHops(list: HopList): ListedHop[] {
  const listed = LAYERS.flatMap((layer) => hopsIn(list.hops, layer).slice(0, LAYER_HOPS_MAX))
  const isFirst = (id: PeerId, index: number) => listed.findIndex((hop) => hop.id === id) === index

  return listed.filter(({ id }, index) => isPeerId(id) && isFirst(id, index))
}

/**
 * Returns the bytes that identify a snapshot. A sender compares their hash with that of
 * its first hop, to check that the edge has shown both of them the same one.
 */
function digestInput(hops: readonly KeyedHop[], keyTicks: number): Uint8Array[] {
  return hops.flatMap(({ id, layer, asn, country, keys }) => {
    const periods = keys.map(({ period }) => period)
    const description = utf8(JSON.stringify([id, layer, asn, country, keyTicks, periods]))

    return [description, ...keys.map(({ key }) => key)]
  })
}
