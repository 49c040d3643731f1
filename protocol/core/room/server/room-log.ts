// The room's short log: its recent joins, leaves and reliable frames, numbered in one sequence. A
// member that reconnects is sent the entries after the last one that it has read.
//
// When the log is full, the sender that occupies most of it loses its oldest entry. A flood
// therefore evicts only itself. The log can have holes as a result, which readers notice because
// the positions are not consecutive.

import { Queue } from '../../base/queue.ts'
import { LOG_BYTES_MAX, LOG_RETENTION_MS } from './limits.ts'

/** The `sender` of joins and leaves. No member has this address, because there are fewer slots. */
export const ROOM_ITSELF = 0xffff_ffff

/** The memory that an entry needs besides its bytes, so that tiny entries are bounded too. */
const ENTRY_OVERHEAD_BYTES = 64

export interface StoredEntry {
  readonly kind: 'entry'
  readonly position: number
  readonly atMs: number
  /** The address of the member that appended the frame, or `ROOM_ITSELF`. */
  readonly sender: number
  /** The token by which the sender recognizes its frame. */
  readonly token: number
  /** For a join on a closed edge, the `access` frame with the member's rights. Otherwise empty. */
  readonly access: Uint8Array
  /** The frame as the other members receive it. */
  readonly frame: Uint8Array
}

interface Usage {
  readonly entries: Queue<StoredEntry>
  bytes: number
}

export class RoomLog {
  /** In the order of their positions. */
  readonly #entries = new Set<StoredEntry>()
  readonly #bySender = new Map<number, Usage>()
  readonly #onEvicted: (entry: StoredEntry) => void
  #bytes = 0

  constructor(onEvicted: (entry: StoredEntry) => void) {
    this.#onEvicted = onEvicted
  }

  /** Entries must be added in the order of their positions. */
  add(entry: StoredEntry): void {
    const usage = this.#bySender.get(entry.sender) ?? { entries: new Queue(), bytes: 0 }
    usage.entries.push(entry)
    usage.bytes += sizeOf(entry)
    this.#bySender.set(entry.sender, usage)
    this.#entries.add(entry)
    this.#bytes += sizeOf(entry)

    while (this.#bytes > LOG_BYTES_MAX) {
      this.#evictOldestOf(this.#heaviestSender())
    }
  }

  expire(nowMs: number): void {
    for (const entry of this.#entries) {
      if (nowMs - entry.atMs <= LOG_RETENTION_MS) {
        return
      }
      this.#evictOldestOf(entry.sender)
    }
  }

  after(position: number): StoredEntry[] {
    return [...this.#entries].filter((entry) => entry.position > position)
  }

  #heaviestSender(): number {
    let heaviest = { sender: ROOM_ITSELF, bytes: 0 }
    for (const [sender, { bytes }] of this.#bySender) {
      if (bytes > heaviest.bytes) {
        heaviest = { sender, bytes }
      }
    }
    return heaviest.sender
  }

  #evictOldestOf(sender: number): void {
    const usage = this.#bySender.get(sender) as Usage
    const entry = usage.entries.shift() as StoredEntry
    usage.bytes -= sizeOf(entry)
    if (usage.entries.length === 0) {
      this.#bySender.delete(sender)
    }

    this.#entries.delete(entry)
    this.#bytes -= sizeOf(entry)
    this.#onEvicted(entry)
  }
}

export function sizeOf({ access, frame }: StoredEntry): number {
  return ENTRY_OVERHEAD_BYTES + access.length + frame.length
}
