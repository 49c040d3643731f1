// The service that lists the hops of one network, for private messaging. Each hop calls `renew`
// regularly to stay listed, and all clients poll `list`. The service knows nothing about users
// except how many there are.
//
// *Hops* are the peers that forward private messages, each in one of three layers. A hop's
// *records* are its signed encryption keys. Time is counted in *ticks*, whose length is a setting.

import { eq } from 'drizzle-orm'
import { fixedLimits } from '../../../protocol/core/edge/settings/fixed-limits.ts'
import { readSettings } from '../../../protocol/core/edge/settings/setting-types.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  chooseLayer,
  type HopDirectoryService,
  type HopIdentity,
  type HopList,
  type HopRegistration,
  type Layer,
} from '../../../protocol/experimental/private/directory.ts'
import {
  HOP_LIFETIME_TICKS,
  POLL_TICKS,
  TICK_PUTS_MAX,
} from '../../../protocol/experimental/private/limits.ts'
import {
  PRIVATE_KEY_TICKS,
  PRIVATE_SETTINGS,
  type PrivateSettings,
} from '../../../protocol/experimental/private/settings.ts'
import { Tables } from '../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { hops, snapshots } from './schema.ts'

type Row = typeof hops.$inferSelect
type Snapshot = typeof snapshots.$inferSelect

/** The table `snapshots` has a single row, and this is its key. */
const SNAPSHOT_KEY = 1

export class HopDirectory implements HopDirectoryService {
  readonly #settings
  /** A hop is removed unless it renews its entry within this time. */
  readonly #entryLifetimeMs: number
  readonly #tables: Tables
  readonly #rows: Map<string, Row>
  /** The list that everyone gets during the current polling interval. */
  #snapshot: Snapshot

  constructor(ctx: DurableObjectState, env: PrivateSettings) {
    this.#settings = {
      ...readSettings(PRIVATE_SETTINGS, env),
      // How long a hop's key is valid. This is a constant, which only tests can shorten.
      ...fixedLimits({ PRIVATE_KEY_TICKS }, env),
    }
    this.#entryLifetimeMs = HOP_LIFETIME_TICKS * this.#settings.PRIVATE_TICK_MS
    this.#tables = new Tables(ctx.storage, migrations)

    const db = this.#tables.read()
    const rows = db?.select().from(hops).all() ?? []
    this.#rows = new Map(rows.map((row) => [row.id, row]))
    this.#snapshot = db?.select().from(snapshots).get() ?? { key: SNAPSHOT_KEY, atMs: 0, hops: [] }
  }

  /** Returns the list of hops, without the records and deliveries from before `sinceMs`. */
  list(sinceMs: number): HopList {
    this.#removeExpired()
    const rows = [...this.#rows.values()]

    // Everyone gets the same snapshot during one polling interval. If the list could change within
    // an interval, a hop could identify users by serving each of them a different key.
    const intervalMs = POLL_TICKS * this.#settings.PRIVATE_TICK_MS
    const intervalAt = (atMs: number) => Math.floor(atMs / intervalMs)
    if (intervalAt(Date.now()) !== intervalAt(this.#snapshot.atMs)) {
      this.#takeSnapshot(rows)
    }

    const newDeliveries = rows
      .flatMap((row) => row.deliveries)
      .filter(({ atMs }) => atMs >= sinceMs)

    return {
      atMs: Date.now(),
      frozenAtMs: this.#snapshot.atMs,
      tickMs: this.#settings.PRIVATE_TICK_MS,
      keyTicks: this.#settings.PRIVATE_KEY_TICKS,
      hops: this.#snapshot.hops.map((hop) =>
        hop.recordsAtMs >= sinceMs ? hop : { ...hop, records: [] },
      ),
      stored: newDeliveries.map(({ id }) => id),
    }
  }

  /**
   * Registers a hop or renews its entry, and returns its layer. Returns undefined if the peer may
   * not be a hop, or no layer has room for it.
   */
  renew(peer: HopIdentity, registration: HopRegistration): Layer | undefined {
    // An empty setting allows anyone to be a hop.
    const allowedHops = this.#settings.PRIVATE_HOPS
    if (allowedHops.length > 0 && !allowedHops.includes(peer.id)) {
      return undefined
    }

    this.#removeExpired()

    const layer = this.#findLayerFor(peer, registration.layer)
    if (layer !== undefined) {
      this.#saveRegistration(peer, layer, registration)
    }

    return layer
  }

  #findLayerFor(peer: HopIdentity, wantedLayer: Layer | undefined): Layer | undefined {
    // A listed hop keeps its layer, unless it wants another or has moved to another network
    // provider (ASN). Each provider may have only a share of a layer.
    const listed = this.#rows.get(peer.id)?.hop
    const wantsOtherLayer = wantedLayer != null && wantedLayer !== listed?.layer
    if (listed?.asn === peer.asn && !wantsOtherLayer) {
      return listed.layer
    }

    const others = [...this.#rows.values()].map(({ hop }) => hop).filter(({ id }) => id !== peer.id)
    return chooseLayer(others, peer.asn, wantedLayer)
  }

  #saveRegistration(peer: HopIdentity, layer: Layer, { users, records }: HopRegistration): void {
    const nowMs = Date.now()
    const { hop: listed, deliveries = [] } = this.#rows.get(peer.id) ?? {}

    // Readers download the records only if they have changed, so unchanged ones keep their time.
    const recordsAtMs = listed?.records.join() === records.join() ? listed.recordsAtMs : nowMs

    this.#save({
      id: peer.id,
      hop: { ...peer, layer, users, records, recordsAtMs },
      renewedAtMs: nowMs,
      deliveries: deliveries.filter(({ atMs }) => nowMs - atMs < this.#entryLifetimeMs),
    })
  }

  /**
   * Called when a hop of the last layer has put a message into its recipient's mailbox. The
   * message's id is published with the hop list, so that the sender learns of the delivery by
   * polling the same list as everyone else, without revealing which message is theirs.
   */
  confirmDelivery(hop: PeerId, id: string): void {
    const row = this.#rows.get(hop)
    if (row?.hop.layer !== 'delivery') {
      return
    }

    // We keep deliveries as long as an entry lives. An honest hop cannot make more in that time.
    const deliveriesMax = HOP_LIFETIME_TICKS * TICK_PUTS_MAX
    const deliveries = [...row.deliveries, { id, atMs: Date.now() }].slice(-deliveriesMax)
    this.#save({ ...row, deliveries })
  }

  /**
   * The snapshot is saved because the object may be evicted between requests. An empty one is not,
   * so that reading the directory of a network without hops causes no writes.
   */
  #takeSnapshot(rows: readonly Row[]): void {
    const snapshot = { key: SNAPSHOT_KEY, atMs: Date.now(), hops: rows.map(({ hop }) => hop) }
    if (rows.length > 0) {
      this.#tables
        .write()
        .insert(snapshots)
        .values(snapshot)
        .onConflictDoUpdate({ target: snapshots.key, set: snapshot })
        .run()
    }

    this.#snapshot = snapshot
  }

  #save(row: Row): void {
    this.#tables
      .write()
      .insert(hops)
      .values(row)
      .onConflictDoUpdate({ target: hops.id, set: row })
      .run()

    this.#rows.set(row.id, row)
  }

  /** Deletes the hops that have not renewed their entries in time. */
  #removeExpired(): void {
    for (const [id, { renewedAtMs }] of this.#rows) {
      if (Date.now() - renewedAtMs >= this.#entryLifetimeMs) {
        this.#rows.delete(id)
        this.#tables.write().delete(hops).where(eq(hops.id, id)).run()
      }
    }
  }
}
