// This client's copy of the edge's directory of *hops*, the peers that forward private messages.
// Each hop serves in one layer (entry, middle or delivery), and publishes its encryption keys as
// signed *records*. Every client reads the whole directory whenever the edge announces a change
// (notices.ts), so its requests reveal nothing about what it sends or receives.
//
// The edge serves a snapshot, which it replaces at most once in a *round*. Senders do not use a new
// snapshot at once. They all switch to it at the same later time, so that they see the same hops.
//
// Time is counted in *ticks* of a few seconds on the edge's clock (tick-clock.ts), which each
// response sets. Times named `local` are on this device's own clock.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { Hop, HopList } from '../../../protocol/experimental/private/directory.ts'
import type { Notice } from '../../../protocol/experimental/private/frames.ts'
import {
  POLL_TICKS,
  REFRESH_TICKS,
  WARM_UP_TICKS,
} from '../../../protocol/experimental/private/limits.ts'
import { type FeatureHost, nowMs as localNowMs, watchClock } from '../../host/index.ts'
import { Notices } from './notices.ts'
import { requestEdge } from './requests.ts'
import { TickClock } from './tick-clock.ts'
import { BEGINNING_MS, type KeyedHop, VerifiedHops } from './verified-hops.ts'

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

/** The time that we may take to notice and read a change before our copy counts as out of date. */
const POLL_GRACE_TICKS = 2
/** The shortest tick that an edge may be configured with. */
const TICK_MS_MIN = 100
/** How many snapshots we remember besides the newest. */
const OLD_SNAPSHOTS_MAX = 3

export class Directory {
  readonly clock: TickClock
  /** How many ticks a hop's key is valid. */
  readonly keyTicks: number
  readonly notices: Notices
  readonly #host: FeatureHost
  readonly #closed: AbortSignal
  readonly #verified: VerifiedHops
  /** Oldest first. There is at least one as soon as `open` has resolved. */
  #snapshots: readonly Snapshot[] = []
  /** The times in the last list that we have read. */
  #lastRead = { atMs: 0, frozenAtMs: 0 }
  /** When a response or a notice last showed that our copy is current. */
  #localConfirmedAtMs = 0
  #ticksSinceRequest = 0
  /** `due` means that we have a reason to read the list, and `requested` that we have tried. */
  #reading: 'done' | 'due' | 'requested' = 'done'
  readonly #confirmationHandlers: ((ids: readonly string[]) => void)[] = []

  /** The edge's first response fixes the length of a tick and the lifetime of keys. */
  private constructor(host: FeatureHost, closed: AbortSignal, list: HopList, isHop: boolean) {
    const { tickMs, keyTicks } = list
    this.#host = host
    this.#closed = closed
    this.clock = new TickClock(host, closed, tickMs)
    this.keyTicks = keyTicks
    this.#verified = new VerifiedHops(host.suite)
    this.notices = new Notices(host, closed, {
      isHop,
      tickMs,
      hasHops: () => this.hops.length > 0,
      onNotice: (notice) => this.#onNotice(notice),
    })
  }

  /** Loads the directory. An answer that is cut off or invalid counts as an outage. */
  static async open(
    host: FeatureHost,
    closed: AbortSignal,
    { isHop = false } = {},
  ): Promise<Directory> {
    try {
      const response = await fetchList(host, BEGINNING_MS, closed)
      const directory = new Directory(host, closed, response.list, isHop)
      await directory.#applyList(response)
      directory.#startWatching()

      return directory
    } catch (cause) {
      if (cause instanceof WaypostError) {
        throw cause
      }

      const problem = `could not read the list of hops: ${cause}`
      throw new WaypostError('edge-unreachable', problem, { cause })
    }
  }

  /** The newest snapshot's hops, which may not be in use yet. Hops need them to connect early. */
  get hops(): readonly Hop[] {
    return this.#verified.hops
  }

  /** When the edge last changed the list, as far as we know. */
  get frozenAtMs(): number {
    return this.#lastRead.frozenAtMs
  }

  /**
   * The edge cannot tell an anonymous sender that its message has reached a mailbox. So it
   * publishes such confirmations to everyone, with the directory. Calls the handler with them after
   * each read.
   */
  onConfirmations(handler: (ids: readonly string[]) => void): void {
    this.#confirmationHandlers.push(handler)
  }

  /** False if the edge has not confirmed recently that our copy is current. */
  get isFresh(): boolean {
    const ageMs = localNowMs() - this.#localConfirmedAtMs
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

  #startWatching(): void {
    this.notices.connect()

    // Each client checks at its own moment in the tick, which spreads the reads after a notice.
    this.clock.every(1, () => this.#readIfDue(), { afterTicks: 1 })

    // Read the edge's time again, because the monotonic clock may have stopped while the device
    // slept.
    const stopWatching = watchClock(
      () => void this.#read().catch(this.#host.report.failure('reading the directory')),
    )

    if (this.#closed.aborted) {
      stopWatching()
    } else {
      this.#closed.addEventListener('abort', stopWatching)
    }
  }

  #onNotice({ frozenAtMs, storedAtMs }: Notice): void {
    const hasNews = frozenAtMs !== this.#lastRead.frozenAtMs || storedAtMs >= this.#lastRead.atMs
    if (hasNews) {
      this.#reading = 'due'
    } else {
      this.#localConfirmedAtMs = localNowMs()
    }
  }

  async #readIfDue(): Promise<void> {
    this.#ticksSinceRequest++

    // Without notices, or after a read that failed or lacked keys, we poll in every round.
    const mayRest = this.#reading === 'done' && this.notices.streak !== undefined
    const intervalTicks = mayRest ? REFRESH_TICKS : POLL_TICKS
    if (this.#reading === 'due' || this.#ticksSinceRequest >= intervalTicks) {
      await this.#read()
    }
  }

  async #read(): Promise<void> {
    this.#reading = 'requested'
    this.#ticksSinceRequest = 0

    const response = await fetchList(this.#host, this.#verified.recordsSinceMs, this.#closed)
    await this.#applyList(response)

    // A notice that has arrived meanwhile may be newer than the response.
    if (this.#reading === 'requested' && !this.#verified.lacksRecords) {
      this.#reading = 'done'
    }

    // The edge may have refused the socket earlier, and has just shown that it serves us again.
    this.notices.connect()
  }

  async #applyList({ list, localRequestedAtMs }: ListResponse): Promise<void> {
    if (!this.#hasValidTimes(list)) {
      throw new RangeError('the edge returned an invalid list of hops')
    }

    const { atMs: edgeNowMs, stored: confirmationIds } = list
    this.clock.synchronize(edgeNowMs, localRequestedAtMs)
    this.#localConfirmedAtMs = localNowMs()

    await this.#addSnapshot(list)
    this.#lastRead = { atMs: edgeNowMs, frozenAtMs: list.frozenAtMs }

    for (const handler of this.#confirmationHandlers) {
      handler(confirmationIds)
    }
  }

  async #addSnapshot(list: HopList): Promise<void> {
    const hops = await this.#verified.update(list)
    const digest = await this.#host.suite.hash.sha256(...digestInput(hops, this.keyTicks))
    const fromTick = activationTick(list.frozenAtMs, this.clock.tickMs)
    this.#snapshots = [...this.#snapshots.slice(-OLD_SNAPSHOTS_MAX), { fromTick, hops, digest }]
  }

  #hasValidTimes({ tickMs, keyTicks, atMs }: HopList): boolean {
    const isUnchanged = tickMs === this.clock.tickMs && keyTicks === this.keyTicks
    return isUnchanged && tickMs >= TICK_MS_MIN && keyTicks >= 1 && Number.isSafeInteger(atMs)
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

/**
 * Returns the tick at which all senders switch to a snapshot. It is a fixed time after the start of
 * the round in which the snapshot was taken, so that everyone has fetched it by then.
 */
function activationTick(snapshotAtMs: number, tickMs: number): number {
  const roundNumber = Math.floor(snapshotAtMs / tickMs / POLL_TICKS)
  return roundNumber * POLL_TICKS + WARM_UP_TICKS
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
