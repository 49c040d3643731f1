// This client's copy of the hop directory, and its estimate of the edge's clock. The client polls
// the whole list at a fixed rate, so its requests reveal nothing about what it sends or receives.
//
// *Hops* are the peers that forward private messages, and their *records* are their signed
// encryption keys. A *tick* is the unit of time, which all peers count on the edge's clock.
//
// The edge serves a *snapshot* of the list, which it renews periodically, so that all peers see the
// same hops. Each response also has the edge's time, and the ids of newly stored envelopes. That is
// why this class also counts the ticks, schedules work by them, and passes those ids on.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import { isPeerId, type PeerId } from '../../protocol/core/identity/peer-id.ts'
import { type HopKey, readHopRecord } from '../../protocol/private/crypto/hop-record.ts'
import { type HopList, hopsIn, LAYERS, type ListedHop } from '../../protocol/private/directory.ts'
import { LAYER_HOPS_MAX, POLL_TICKS, WARM_UP_TICKS } from '../../protocol/private/limits.ts'
import { type FeatureHost, nowMs, setAlarm } from '../core/index.ts'
import { type Time, watchClock } from '../core/internals.ts'
import { requestEdge } from './requests.ts'

export interface KeyedHop extends ListedHop {
  readonly keys: readonly HopKey[]
}

/** One version of the hop list, with the tick at which all users switch to it. */
interface View {
  readonly fromTick: number
  readonly hops: readonly KeyedHop[]
  readonly digest: Uint8Array
}

const OPEN_RETRY_MS = 1_000
/** A hop has one key for the current period, and possibly another for the next. */
const RECORDS_MAX = 2
/** Stands for the time of records that we lack. It matches no time that the edge reports. */
const RECORDS_MISSING = -1
/** The shortest tick that an edge may be configured with. */
const TICK_MS_MIN = 100
/** How many versions of the list we remember besides the newest. */
const OLD_VIEWS_MAX = 3

export class Directory {
  /** The length of a tick, and how many ticks a hop's key is valid. Set by the first response. */
  tickMs = 0
  keyTicks = 0
  /** The newest list. Hops use it to set up their links before users start routing by it. */
  hops: readonly KeyedHop[] = []
  /** Called with the ids of envelopes that mailboxes have stored. */
  onStored: (ids: readonly string[]) => void = () => {}
  readonly #host: FeatureHost
  readonly #closed: AbortSignal
  /** How far the edge's clock is ahead of ours. */
  #aheadMs = 0
  #views: readonly View[] = []
  /**
   * The time of the last snapshot that we read, which lets the edge omit the records that we
   * already have. 0 requests all records.
   */
  #sinceMs = 0
  #answeredAtMs = 0

  /** A clock for the machines that runs on the edge's time. */
  readonly time: Time = {
    nowMs: () => nowMs() + this.#aheadMs,
    setAlarm: (atMs, ring) => ({ atMs, cancel: setAlarm(atMs - this.#aheadMs, ring).cancel }),
  }

  private constructor(host: FeatureHost, closed: AbortSignal) {
    this.#host = host
    this.#closed = closed
  }

  /**
   * Loads the directory, retrying until the edge either returns the list or refuses the request.
   */
  static async open(host: FeatureHost, closed: AbortSignal): Promise<Directory> {
    const directory = new Directory(host, closed)
    while (!directory.#isLoaded) {
      await directory.#read().catch((error: unknown) => {
        const isRefusal =
          error instanceof WaypostError && !['edge-unreachable', 'quota'].includes(error.code)
        if (closed.aborted || isRefusal) {
          throw error
        }

        return sleep(OPEN_RETRY_MS)
      })
    }

    directory.every(POLL_TICKS, () => directory.#read(), { afterTicks: POLL_TICKS })

    // Read the edge's time again, because the monotonic clock may have stopped while the device
    // slept. If this read fails, the next poll corrects the clock.
    const stopWatching = watchClock(
      () => void directory.#read().catch(host.report.failure('reading the directory')),
    )

    if (closed.aborted) {
      stopWatching()
    } else {
      closed.addEventListener('abort', stopWatching)
    }

    return directory
  }

  get #isLoaded(): boolean {
    return this.tickMs !== 0
  }

  get tick(): number {
    return Math.floor(this.time.nowMs() / this.tickMs)
  }

  /** False if the edge has not answered for more than one polling interval. */
  get isFresh(): boolean {
    return nowMs() - this.#answeredAtMs < (POLL_TICKS + 2) * this.tickMs
  }

  /**
   * Runs `work` after `afterTicks`, and then every `ticks` until the routes close. A failure is
   * reported, and does not stop later runs.
   */
  every(ticks: number, work: () => Promise<unknown> | undefined, { afterTicks = 0 } = {}): void {
    let isBusy = false
    const run = async () => {
      // Schedule from the planned time, because accumulated drift would make the client skip a
      // version of the list.
      const nextMs = alarm.atMs + ticks * this.tickMs
      alarm = setAlarm(nextMs > nowMs() ? nextMs : nowMs() + ticks * this.tickMs, run)

      if (isBusy) {
        return
      }

      isBusy = true
      await work()?.catch(this.#host.report.failure('periodic work'))
      isBusy = false
    }

    if (this.#closed.aborted) {
      return
    }

    let alarm = setAlarm(nowMs() + afterTicks * this.tickMs, run)
    this.#closed.addEventListener('abort', () => alarm.cancel())
  }

  /** Returns the key with which a cell of this tick is encrypted to the hop. */
  findKey(id: PeerId, tick: number): Uint8Array | undefined {
    const keys = this.#viewAt(tick).hops.find((hop) => hop.id === id)?.keys
    return keys?.find(({ period }) => period === Math.floor(tick / this.keyTicks))?.key
  }

  /** Returns the hops that every user's copy of the directory lists in this tick. */
  usable(tick = this.tick): readonly KeyedHop[] {
    return this.#viewAt(tick).hops.filter(({ id }) => this.findKey(id, tick) !== undefined)
  }

  /** Returns a hash of the hops and keys in use at this tick. */
  digestAt(tick: number): Uint8Array {
    return this.#viewAt(tick).digest
  }

  #viewAt(tick: number): View {
    return this.#views.findLast(({ fromTick }) => fromTick <= tick) ?? (this.#views[0] as View)
  }

  async #read(): Promise<void> {
    const requestedAtMs = nowMs()
    const list = await requestEdge<HopList>(this.#host, `hops?since=${this.#sinceMs}`, this.#closed)

    // Neither the tick length nor the key lifetime may change after the first response.
    const isUnchanged =
      !this.#isLoaded || (list.tickMs === this.tickMs && list.keyTicks === this.keyTicks)
    const isInRange =
      list.tickMs >= TICK_MS_MIN && list.keyTicks >= 1 && Number.isSafeInteger(list.atMs)
    if (!isUnchanged || !isInRange) {
      throw new RangeError('the edge returned an invalid list of hops')
    }

    // The edge read its clock at some point between our request and its response, so those two
    // times give bounds for the clock offset.
    const aheadMinMs = list.atMs - nowMs()
    const aheadMaxMs = list.atMs - requestedAtMs
    this.#aheadMs = Math.min(Math.max(this.#aheadMs, aheadMinMs), aheadMaxMs)
    this.#answeredAtMs = nowMs()

    // If the edge has omitted records that we do not have, probably because we have switched edges,
    // we request all records next time.
    const listed = validHops(list)
    const lacksRecords = listed.some((hop) => hop.records.length === 0 && !this.#findKnown(hop))
    this.#sinceMs = lacksRecords ? 0 : list.frozenAtMs

    this.hops = await Promise.all(listed.map((hop) => this.#addKeys(hop)))

    const { hops } = this
    const digest = await this.#host.suite.hash.sha256(...digestInput(hops, list.keyTicks))
    // Everyone derives the same tick from the list, so all users switch to it at the same moment.
    const snapshotTick = Math.floor(list.frozenAtMs / list.tickMs / POLL_TICKS) * POLL_TICKS
    const view = { fromTick: snapshotTick + WARM_UP_TICKS, hops, digest }
    this.#views = [...this.#views.slice(-OLD_VIEWS_MAX), view]

    this.tickMs = list.tickMs
    this.keyTicks = list.keyTicks
    this.onStored(list.stored)
  }

  /** Returns our copy of a hop, unless its records have changed since. */
  #findKnown(hop: Pick<ListedHop, 'id' | 'recordsAtMs'>): KeyedHop | undefined {
    return this.hops.find(({ id, recordsAtMs }) => id === hop.id && recordsAtMs === hop.recordsAtMs)
  }

  /** Verifies a hop's records, or reuses the keys that we have if the edge has omitted them. */
  async #addKeys({ records, ...hop }: ListedHop): Promise<KeyedHop> {
    if (records.length === 0) {
      const known = this.#findKnown(hop)
      return {
        ...hop,
        records,
        recordsAtMs: known?.recordsAtMs ?? RECORDS_MISSING,
        keys: known?.keys ?? [],
      }
    }

    const read = (record: string) =>
      readHopRecord(this.#host.suite, hop.id, fromBase64url(record) ?? new Uint8Array())
    const keys = await Promise.all(records.slice(0, RECORDS_MAX).map(read))
    return { ...hop, records: [], keys: keys.filter((key) => key !== undefined) }
  }
}

/** Leaves out invalid ids, repeated hops, and the hops beyond the size limit of their layer. */
function validHops(list: HopList): ListedHop[] {
  const listed = LAYERS.flatMap((layer) => hopsIn(list.hops, layer).slice(0, LAYER_HOPS_MAX))
  const isFirst = (id: PeerId, index: number) => listed.findIndex((hop) => hop.id === id) === index

  return listed.filter(({ id }, index) => isPeerId(id) && isFirst(id, index))
}

/** Returns the bytes whose hash a user compares with that of its entry hop. */
function digestInput(hops: readonly KeyedHop[], keyTicks: number): Uint8Array[] {
  return hops.flatMap(({ id, layer, asn, country, keys }) => {
    const periods = keys.map(({ period }) => period)
    const description = utf8(JSON.stringify([id, layer, asn, country, keyTicks, periods]))

    return [description, ...keys.map(({ key }) => key)]
  })
}
