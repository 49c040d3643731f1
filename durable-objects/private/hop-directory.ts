// The service that lists the hops of one network, for private messaging. Each hop calls `renew`
// regularly to stay listed, and all clients poll `list`. The service knows nothing about users
// except how many there are.
//
// *Hops* are the peers that forward private messages, each in one of three layers. A hop's
// *records* are its signed encryption keys. Time is counted in *ticks*, whose length is a setting.
// A hop's `stored` list has the ids of the messages that it has recently put into mailboxes.

import { eq } from 'drizzle-orm'
import { fixedLimits } from '../../protocol/core/edge/settings/fixed-limits.ts'
import { readSettings } from '../../protocol/core/edge/settings/setting-types.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  chooseLayer,
  type Hop,
  type HopApplication,
  type HopDirectoryService,
  type HopList,
  type Layer,
} from '../../protocol/private/directory.ts'
import { HOP_LIFETIME_TICKS, POLL_TICKS, TICK_PUTS_MAX } from '../../protocol/private/limits.ts'
import {
  PRIVATE_KEY_TICKS,
  PRIVATE_SETTINGS,
  type PrivateSettings,
} from '../../protocol/private/settings.ts'
import { Tables } from '../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { hops, rounds } from './schema.ts'

type Row = typeof hops.$inferSelect

/** The table `rounds` has a single row, and this is its key. */
const SNAPSHOT_KEY = 1

export class HopDirectory implements HopDirectoryService {
  readonly #settings
  /** A hop is removed unless it renews its entry within this time. */
  readonly #entryLifetimeMs: number
  readonly #tables: Tables
  readonly #rows: Map<string, Row>
  /** The version of the list that everyone gets during the current polling period, or *round*. */
  #snapshot: typeof rounds.$inferSelect

  constructor(ctx: DurableObjectState, env: PrivateSettings) {
    this.#settings = {
      ...readSettings(PRIVATE_SETTINGS, env),
      ...fixedLimits({ PRIVATE_KEY_TICKS }, env),
    }
    this.#entryLifetimeMs = HOP_LIFETIME_TICKS * this.#settings.PRIVATE_TICK_MS
    this.#tables = new Tables(ctx.storage, migrations)

    const db = this.#tables.read()
    const rows = db?.select().from(hops).all() ?? []
    this.#rows = new Map(rows.map((row) => [row.id, row]))
    this.#snapshot = db?.select().from(rounds).get() ?? { one: SNAPSHOT_KEY, atMs: 0, hops: [] }
  }

  /** Returns the list of hops, without the records and message ids from before `sinceMs`. */
  list(sinceMs: number): HopList {
    this.#removeExpired()
    const rows = [...this.#rows.values()]

    // Everyone gets the same list during one polling period (a round). If the list could change
    // during a round, a hop could identify users by serving each of them a different key.
    const roundMs = POLL_TICKS * this.#settings.PRIVATE_TICK_MS
    const roundAt = (atMs: number) => Math.floor(atMs / roundMs)
    if (roundAt(Date.now()) !== roundAt(this.#snapshot.atMs)) {
      this.#takeSnapshot(rows)
    }

    return {
      atMs: Date.now(),
      frozenAtMs: this.#snapshot.atMs,
      tickMs: this.#settings.PRIVATE_TICK_MS,
      keyTicks: this.#settings.PRIVATE_KEY_TICKS,
      hops: this.#snapshot.hops.map((hop) =>
        hop.recordsAtMs >= sinceMs ? hop : { ...hop, records: [] },
      ),
      stored: rows.flatMap(({ stored }) =>
        stored.filter(({ atMs }) => atMs >= sinceMs).map(({ id }) => id),
      ),
    }
  }

  /**
   * Registers a hop or renews its entry, and returns its layer. Returns undefined if the peer may
   * not be a hop, or no layer has room for it.
   */
  renew(peer: Pick<Hop, 'id' | 'asn' | 'country'>, application: HopApplication): Layer | undefined {
    const { users, records } = application

    // An empty setting allows anyone to be a hop.
    const allowedHops = this.#settings.PRIVATE_HOPS
    if (allowedHops.length > 0 && !allowedHops.includes(peer.id)) {
      return undefined
    }

    this.#removeExpired()

    const others = [...this.#rows.values()].map(({ hop }) => hop).filter(({ id }) => id !== peer.id)
    const row = this.#rows.get(peer.id)
    const known = row?.hop
    const stored = row?.stored ?? []

    // A listed hop keeps its layer, unless it wants another or has moved to another network
    // provider (ASN). Each provider may have only a share of a layer.
    const wantsOtherLayer = application.layer != null && application.layer !== known?.layer
    const keepsLayer = known?.asn === peer.asn && !wantsOtherLayer
    const layer = keepsLayer ? known.layer : chooseLayer(others, peer.asn, application.layer)
    if (layer === undefined) {
      return undefined
    }

    const nowMs = Date.now()
    // Readers download the records only if they have changed, so unchanged ones keep their time.
    const recordsAtMs = known?.records.join() === records.join() ? known.recordsAtMs : nowMs
    this.#save({
      id: peer.id,
      hop: { ...peer, layer, users, records, recordsAtMs },
      renewedAtMs: nowMs,
      stored: stored.filter(({ atMs }) => nowMs - atMs < this.#entryLifetimeMs),
    })

    return layer
  }

  /**
   * Called when a hop of the last layer has stored a message in its recipient's mailbox. The
   * message's id is published with the hop list, so that the sender learns of the delivery by
   * polling the same list as everyone else, without revealing which message is theirs.
   */
  reportStored(hop: PeerId, id: string): void {
    const row = this.#rows.get(hop)
    if (row?.hop.layer !== 'delivery') {
      return
    }

    const idsMax = HOP_LIFETIME_TICKS * TICK_PUTS_MAX
    const stored = [...row.stored, { id, atMs: Date.now() }].slice(-idsMax)
    this.#save({ ...row, stored })
  }

  /**
   * Fixes the list for this round. The list is stored because the object may be evicted between
   * requests. An empty list is not stored, so reading the directory of a network without hops
   * causes no writes.
   */
  #takeSnapshot(rows: readonly Row[]): void {
    const snapshot = { one: SNAPSHOT_KEY, atMs: Date.now(), hops: rows.map(({ hop }) => hop) }
    if (rows.length > 0) {
      this.#tables
        .write()
        .insert(rounds)
        .values(snapshot)
        .onConflictDoUpdate({ target: rounds.one, set: snapshot })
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
