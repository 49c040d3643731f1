// This client's copy of the edge's directory of *hops*, the peers that forward private messages.
// Each hop serves in one layer (entry, middle or delivery), and publishes its encryption keys as
// signed *records*. The client polls the whole directory at a fixed rate, so its requests reveal
// nothing about what it sends or receives.
//
// The edge serves a snapshot, which it renews once per polling interval. Senders do not use a new
// snapshot at once. They all switch to it at the same later time, so that they see the same hops.
//
// Time is counted in *ticks* of a few seconds on the edge's clock (edge-clock.ts), which each
// response sets. Times named `local` are on this device's own clock.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { Hop, HopList } from '../../../protocol/experimental/private/directory.ts'
import { POLL_TICKS, WARM_UP_TICKS } from '../../../protocol/experimental/private/limits.ts'
import { type FeatureHost, nowMs as localNowMs, watchClock } from '../../host/index.ts'
import { EdgeClock } from './edge-clock.ts'
import { requestEdge } from './requests.ts'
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

/** The time that a poll may take before the directory counts as out of date. */
const POLL_GRACE_TICKS = 2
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
  readonly #verified: VerifiedHops
  /** Oldest first. There is at least one as soon as `open` has resolved. */
  #snapshots: readonly Snapshot[] = []
  #localAnsweredAtMs = 0
  readonly #confirmationHandlers: ((ids: readonly string[]) => void)[] = []

  /** The edge's first response fixes the length of a tick and the lifetime of keys. */
  private constructor(host: FeatureHost, closed: AbortSignal, { tickMs, keyTicks }: HopList) {
    this.#host = host
    this.#closed = closed
    this.clock = new EdgeClock(host, closed, tickMs)
    this.keyTicks = keyTicks
    this.#verified = new VerifiedHops(host.suite)
  }

  /** Loads the directory. An answer that is cut off or invalid counts as an outage. */
  static async open(host: FeatureHost, closed: AbortSignal): Promise<Directory> {
    try {
      const response = await fetchList(host, BEGINNING_MS, closed)
      const directory = new Directory(host, closed, response.list)
      await directory.#applyList(response)
      directory.#startPolling()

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
    const response = await fetchList(this.#host, this.#verified.recordsSinceMs, this.#closed)
    await this.#applyList(response)
  }

  async #applyList({ list, localRequestedAtMs }: ListResponse): Promise<void> {
    if (!this.#hasValidTimes(list)) {
      throw new RangeError('the edge returned an invalid list of hops')
    }

    const { atMs: edgeNowMs, stored: confirmationIds } = list
    this.clock.synchronize(edgeNowMs, localRequestedAtMs)
    this.#localAnsweredAtMs = localNowMs()

    await this.#addSnapshot(list)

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
 * the polling interval in which the snapshot was taken, so that everyone has fetched it by then.
 */
function activationTick(snapshotAtMs: number, tickMs: number): number {
  const intervalNumber = Math.floor(snapshotAtMs / tickMs / POLL_TICKS)
  return intervalNumber * POLL_TICKS + WARM_UP_TICKS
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
