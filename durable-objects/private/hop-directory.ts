// The service that lists the hops of one network. It knows nothing about users except how many
// there are.

import { eq } from 'drizzle-orm'
import { fixedLimits } from '../../protocol/core/edge/settings/fixed-limits.ts'
import { readSettings } from '../../protocol/core/edge/settings/setting-types.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  type Hop,
  type HopApplication,
  type HopDirectoryService,
  type HopList,
  type Layer,
  layerFor,
} from '../../protocol/private/directory.ts'
import { LISTED_TICKS, POLL_TICKS, TICK_PUTS_MAX } from '../../protocol/private/limits.ts'
import {
  PRIVATE_KEY_TICKS,
  PRIVATE_SETTINGS,
  type PrivateSettings,
} from '../../protocol/private/settings.ts'
import { Tables } from '../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { hops, rounds } from './schema.ts'

type Row = typeof hops.$inferSelect

export class HopDirectory implements HopDirectoryService {
  readonly #settings
  readonly #listedMs: number
  readonly #tables: Tables
  readonly #rows: Map<string, Row>
  #frozen: typeof rounds.$inferSelect

  constructor(ctx: DurableObjectState, env: PrivateSettings) {
    this.#settings = {
      ...readSettings(PRIVATE_SETTINGS, env),
      ...fixedLimits({ PRIVATE_KEY_TICKS }, env),
    }
    this.#listedMs = LISTED_TICKS * this.#settings.PRIVATE_TICK_MS
    this.#tables = new Tables(ctx.storage, migrations)

    const db = this.#tables.read()
    const rows = db?.select().from(hops).all() ?? []
    this.#rows = new Map(rows.map((row) => [row.id, row]))
    this.#frozen = db?.select().from(rounds).get() ?? { one: 1, atMs: 0, hops: [] }
  }

  /** Returns the list of hops, without the records and envelope ids from before `sinceMs`. */
  list(sinceMs: number): HopList {
    const rows = this.#current()

    // Everyone gets the same list during one polling period (a round). If the list could change
    // during a round, a hop could identify users by serving each of them a different key.
    const roundMs = POLL_TICKS * this.#settings.PRIVATE_TICK_MS
    const roundAt = (atMs: number) => Math.floor(atMs / roundMs)
    if (roundAt(Date.now()) !== roundAt(this.#frozen.atMs)) {
      this.#freeze(rows)
    }

    return {
      atMs: Date.now(),
      frozenAtMs: this.#frozen.atMs,
      tickMs: this.#settings.PRIVATE_TICK_MS,
      keyTicks: this.#settings.PRIVATE_KEY_TICKS,
      hops: this.#frozen.hops.map((hop) =>
        hop.recordsAtMs >= sinceMs ? hop : { ...hop, records: [] },
      ),
      stored: rows.flatMap(({ stored }) =>
        stored.filter(({ atMs }) => atMs >= sinceMs).map(({ id }) => id),
      ),
    }
  }

  /**
   * Registers a hop or renews its entry, and returns its layer. Returns undefined if no layer has a
   * free slot for it.
   */
  renew(
    peer: Pick<Hop, 'id' | 'asn' | 'country'>,
    { layer: wanted, users, records }: HopApplication,
  ): Layer | undefined {
    const allowed = this.#settings.PRIVATE_HOPS
    if (allowed.length > 0 && !allowed.includes(peer.id)) {
      return undefined
    }

    const others = this.#current()
      .map(({ hop }) => hop)
      .filter(({ id }) => id !== peer.id)
    const { hop: known, stored = [] } = this.#rows.get(peer.id) ?? {}
    const keepsSlot = known?.asn === peer.asn && (wanted ?? known.layer) === known.layer
    const layer = keepsSlot ? known.layer : layerFor(others, peer.asn, wanted)
    if (layer === undefined) {
      return undefined
    }

    const nowMs = Date.now()
    const recordsAtMs = known?.records.join() === records.join() ? known.recordsAtMs : nowMs
    this.#save({
      id: peer.id,
      hop: { ...peer, layer, users, records, recordsAtMs },
      renewedAtMs: nowMs,
      stored: stored.filter(({ atMs }) => nowMs - atMs < this.#listedMs),
    })

    return layer
  }

  /**
   * Publishes that an envelope has been stored. The sender learns of it by polling the same hop
   * list as everyone else.
   */
  stored(hop: PeerId, id: string): void {
    const row = this.#rows.get(hop)
    if (row?.hop.layer !== 'delivery') {
      return
    }

    const idsMax = LISTED_TICKS * TICK_PUTS_MAX
    const stored = [...row.stored, { id, atMs: Date.now() }].slice(-idsMax)
    this.#save({ ...row, stored })
  }

  /**
   * Freezes the list for this round. The list is stored because the object may be evicted between
   * requests. An empty list is not stored, so reading the directory of a network without hops
   * causes no writes.
   */
  #freeze(rows: readonly Row[]): void {
    const set = { one: 1, atMs: Date.now(), hops: rows.map(({ hop }) => hop) }
    if (rows.length > 0) {
      this.#tables
        .write()
        .insert(rounds)
        .values(set)
        .onConflictDoUpdate({ target: rounds.one, set })
        .run()
    }

    this.#frozen = set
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

  /** Deletes the hops that have not renewed their entries in time, and returns the others. */
  #current(): Row[] {
    for (const [id, { renewedAtMs }] of this.#rows) {
      if (Date.now() - renewedAtMs >= this.#listedMs) {
        this.#rows.delete(id)
        this.#tables.write().delete(hops).where(eq(hops.id, id)).run()
      }
    }

    return [...this.#rows.values()]
  }
}
