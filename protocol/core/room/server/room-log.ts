// The room's short log: its recent joins, leaves and reliable frames, numbered in one sequence. A
// member that reconnects is sent the entries after the last one that it has read.
//
// Each entry has an *owner*: the peer that appended it, or the room itself for a join or leave.
// When the log is full, the owner that occupies most of it loses its oldest entry. A flood
// therefore evicts only itself. The log can have holes as a result, which readers notice because
// the positions are not consecutive.

import { Queue } from '../../base/queue.ts'
import { LOG_BYTES_MAX, LOG_RETENTION_MS } from './limits.ts'
import { entryBytes, type RoomLogEntry } from './log-entry.ts'

/** The part of the log that one owner occupies. */
interface OwnerUsage {
  readonly entries: Queue<RoomLogEntry>
  bytes: number
}

export class RoomLog {
  /** In the order of their positions. */
  readonly #entries = new Set<RoomLogEntry>()
  readonly #byOwner = new Map<string, OwnerUsage>()
  readonly #onEvicted: (entry: RoomLogEntry) => void
  #bytes = 0

  constructor(onEvicted: (entry: RoomLogEntry) => void) {
    this.#onEvicted = onEvicted
  }

  /** Entries must be added in the order of their positions. */
  add(entry: RoomLogEntry): void {
    const usage = this.#byOwner.get(entry.owner) ?? { entries: new Queue(), bytes: 0 }
    this.#byOwner.set(entry.owner, usage)
    usage.entries.push(entry)
    usage.bytes += entryBytes(entry)

    this.#entries.add(entry)
    this.#bytes += entryBytes(entry)

    while (this.#bytes > LOG_BYTES_MAX) {
      this.#evictOldestOf(this.#heaviestOwner())
    }
  }

  /** Evicts the entries that are too old. */
  expire(nowMs: number): void {
    for (const entry of this.#entries) {
      if (nowMs - entry.atMs <= LOG_RETENTION_MS) {
        return
      }

      // This evicts `entry`, because the log's oldest entry is also its owner's oldest.
      this.#evictOldestOf(entry.owner)
    }
  }

  after(position: number): RoomLogEntry[] {
    return [...this.#entries].filter((entry) => entry.position > position)
  }

  #heaviestOwner(): string {
    let heaviest = { owner: '', bytes: 0 }
    for (const [owner, { bytes }] of this.#byOwner) {
      if (bytes > heaviest.bytes) {
        heaviest = { owner, bytes }
      }
    }

    return heaviest.owner
  }

  #evictOldestOf(owner: string): void {
    const usage = this.#byOwner.get(owner) as OwnerUsage
    const entry = usage.entries.shift() as RoomLogEntry
    usage.bytes -= entryBytes(entry)

    if (usage.entries.length === 0) {
      this.#byOwner.delete(owner)
    }

    this.#entries.delete(entry)
    this.#bytes -= entryBytes(entry)
    this.#onEvicted(entry)
  }
}
