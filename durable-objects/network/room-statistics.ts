// The reports of rooms to a registry, and their sum. They are in memory only, because rooms report again in each period. The history is
// also on the disk, in rows that are overwritten from time to time.

import { type HistoryPoint, stepMs } from '../../protocol/network/history.ts'
import { HISTORY_KEPT_EVERY_MS, REGISTRY_VIEW_MS } from '../../protocol/network/limits.ts'
import { type PeerInRoom, type RegistryView, RoomAggregate } from '../../protocol/network/room-aggregate.ts'
import type { RoomSummary } from '../../protocol/network/room-summary.ts'
import type { TopologyPart } from '../../protocol/network/topology.ts'

const TABLE =
  'CREATE TABLE IF NOT EXISTS history (step_ms INTEGER PRIMARY KEY NOT NULL, points TEXT NOT NULL)'
const HAS_TABLE = "SELECT 1 FROM sqlite_master WHERE name = 'history'"
const READ = 'SELECT points FROM history WHERE step_ms = ?'
const WRITE =
  'INSERT INTO history (step_ms, points) VALUES (?, ?) ON CONFLICT DO UPDATE SET points = excluded.points'

export class RoomStatistics {
  readonly #sql: SqlStorage
  readonly #everyMs: number
  /** Made at first use, because most calls to a registry are about mailboxes. */
  #gathered: RoomAggregate | undefined
  #view: { readonly atMs: number; readonly view: RegistryView } | undefined
  /** When the object started. */
  #keptAtMs: number

  constructor(sql: SqlStorage, everyMs: number, nowMs: number) {
    this.#sql = sql
    this.#everyMs = everyMs
    this.#keptAtMs = nowMs
  }

  add(summary: RoomSummary, nowMs: number): void {
    this.#known.hear(summary, nowMs)
    if (nowMs - this.#keptAtMs < HISTORY_KEPT_EVERY_MS) return
    this.#keptAtMs = nowMs
    this.#sql.exec(TABLE)
    this.#sql.exec(WRITE, stepMs(this.#everyMs), JSON.stringify(this.#known.history()))
  }

  view(nowMs: number): RegistryView {
    if (this.#view === undefined || nowMs - this.#view.atMs >= REGISTRY_VIEW_MS)
      this.#view = { atMs: nowMs, view: this.#known.view(nowMs) }
    return this.#view.view
  }

  topology(limit: number, nowMs: number): TopologyPart {
    return this.#known.topology(limit, nowMs)
  }

  peer(id: Uint8Array, nowMs: number): readonly PeerInRoom[] {
    return this.#known.peer(id, nowMs)
  }

  get #known(): RoomAggregate {
    this.#gathered ??= new RoomAggregate(this.#everyMs, this.#kept())
    return this.#gathered
  }

  #kept(): readonly HistoryPoint[] {
    if (this.#sql.exec(HAS_TABLE).toArray().length === 0) return []
    const [row] = this.#sql.exec<{ points: string }>(READ, stepMs(this.#everyMs))
    // Ignores records of other versions.
    return row === undefined ? [] : (JSON.parse(row.points) as HistoryPoint[])
  }
}
