// The recent messages of a relay object (a Durable Object that distributes a topic), which it
// replays to subscribers that reconnect. The log also tracks how far back it is complete, so that
// the object can tell a subscriber whether a replay covers its whole absence.
//
// The log lives in memory, because a storage write for each message would cost more than relaying
// it. A small snapshot of the log is saved with one of the sockets, so that it survives hibernation
// (saved-log.ts). A topic's objects form a tree, and a new child is sent a full snapshot.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import * as t from '../../core/base/codec.ts'
import { NEVER } from '../../core/base/units.ts'
import { MESSAGE } from '../frames.ts'
import { REPLAY_MS } from '../limits.ts'
import type { TopicMessage } from '../message.ts'

/**
 * Maximum size of the replay log, which is enough for ten seconds of small messages at the default
 * rate. A subscriber that needs older messages receives `missed`.
 */
const REPLAY_MAX = { messages: 1_000, bytes: 512 * 1_024 } as const

export interface LogSnapshot {
  readonly completeSinceMs: number
  /** The messages and their arrival times, oldest first, encoded as a list of `ENTRY`. */
  readonly bytes: Uint8Array
}

const ENTRY = t.record({ atMs: t.u64, message: t.sized(MESSAGE) })
type LogEntry = t.Infer<typeof ENTRY>
/** An encoded entry has 8 bytes for its time, and 2 for the length of its message. */
const ENTRY_HEADER_BYTES = 8 + 2

export class ReplayLog {
  /**
   * The log holds every reliable message of the topic since this time. It is `NEVER` (infinity)
   * while the topic's messages do not reach this object.
   */
  #completeSinceMs = NEVER
  /**
   * The reliable messages by id, in the order in which they were added. That is the order of their
   * arrival, except that `restore` may append older ones.
   */
  readonly #entries = new Map<string, LogEntry>()
  #byteCount = 0
  /** Unreliable messages are never replayed. Their ids serve to recognize duplicates. */
  readonly #unreliableIds = new BoundedMap<string, true>(REPLAY_MAX.messages)

  /** Records that every message since this time has reached the log. */
  markCompleteSince(sinceMs: number): void {
    this.#completeSinceMs = Math.min(this.#completeSinceMs, sinceMs)
  }

  /** Records that messages from before this time may be missing. */
  markLossBefore(atMs: number): void {
    this.#completeSinceMs = Math.max(this.#completeSinceMs, atMs)
  }

  /** Records that the topic's messages do not reach the log for now. */
  markIncomplete(): void {
    this.#completeSinceMs = NEVER
  }

  has(id: string): boolean {
    return this.#entries.has(id) || this.#unreliableIds.has(id)
  }

  /** Adds a message, unless the log already has it. */
  add(message: TopicMessage, atMs: number): void {
    if (this.has(message.id)) {
      return
    }

    if (!message.isReliable) {
      this.#unreliableIds.set(message.id, true)
      return
    }

    this.#entries.set(message.id, { message, atMs })
    this.#byteCount += message.bytes.length

    // Evict the messages that were added first. The log is then complete only after their arrival.
    for (const [id, evicted] of this.#entries) {
      if (this.#entries.size <= REPLAY_MAX.messages && this.#byteCount <= REPLAY_MAX.bytes) {
        break
      }

      this.#entries.delete(id)
      this.#byteCount -= evicted.message.bytes.length
      this.markLossBefore(evicted.atMs + 1)
    }
  }

  /**
   * Returns true if the log still holds every reliable message that arrived at or after `sinceMs`.
   */
  covers(sinceMs: number, nowMs: number): boolean {
    return sinceMs >= Math.max(this.#completeSinceMs, nowMs - REPLAY_MS)
  }

  /** Returns the reliable messages that arrived at or after `sinceMs`, oldest first. */
  since(sinceMs: number, nowMs: number): TopicMessage[] {
    const fromMs = Math.max(sinceMs, nowMs - REPLAY_MS)
    return [...this.#entries.values()]
      .filter(({ atMs }) => atMs >= fromMs)
      .sort((a, b) => a.atMs - b.atMs)
      .map(({ message }) => message)
  }

  /** Returns the newest reliable messages that fit into `bytesMax`. */
  snapshot(nowMs: number, bytesMax = Number.POSITIVE_INFINITY): LogSnapshot {
    let completeSinceMs = this.#completeSinceMs
    let byteCount = 0
    const included: LogEntry[] = []

    // A message that does not fit makes the snapshot incomplete up to its arrival.
    for (const entry of [...this.#entries.values()].reverse()) {
      if (entry.atMs < nowMs - REPLAY_MS) {
        continue
      }

      byteCount += ENTRY_HEADER_BYTES + entry.message.bytes.length

      if (byteCount <= bytesMax) {
        included.push(entry)
      } else {
        completeSinceMs = Math.max(completeSinceMs, entry.atMs + 1)
      }
    }

    // The bytes are copied, because serializing a view would include the writer's whole buffer.
    return { completeSinceMs, bytes: t.encode(t.list(ENTRY), included.reverse()).slice() }
  }

  /**
   * Adds the messages of a snapshot. Afterwards, the log is complete at least as far back as the
   * snapshot was.
   */
  restore({ completeSinceMs, bytes }: LogSnapshot): void {
    this.markCompleteSince(completeSinceMs)

    for (const { message, atMs } of t.decode(t.list(ENTRY), bytes)) {
      this.add(message, atMs)
    }
  }
}
