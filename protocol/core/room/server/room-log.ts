// The room's short log: its recent joins, leaves and reliable frames, numbered in one sequence. A
// member that reconnects is sent the entries after the last one that it has read.
//
// When the log is full, the peer that occupies most of it loses its oldest entry. A flood
// therefore evicts only itself. The log can have holes as a result, which readers notice because
// the positions are not consecutive.
//
// A *member* is one session of a peer in the room, and frames refer to it by a number, its
// *address*. Space in the log is counted per peer, however many sessions the peer has.

import { concat } from '../../base/bytes.ts'
import * as t from '../../base/codec.ts'
import { toBase64url } from '../../base/encoding.ts'
import { Queue } from '../../base/queue.ts'
import { NO_BYTES } from '../../base/units.ts'
import { PEER_ID_BYTES } from '../../identity/peer-id.ts'
import { LOG_BYTES_MAX, LOG_RETENTION_MS } from './limits.ts'
import type { Endpoint } from './member.ts'

/** The `sender` of joins and leaves. No member can have an address this high. */
export const ROOM_ITSELF = 0xffff_ffff

/** The memory that an entry needs besides its bytes, so that tiny entries are bounded too. */
const ENTRY_OVERHEAD_BYTES = 64

export interface StoredEntry {
  readonly kind: 'entry'
  readonly position: number
  readonly atMs: number
  /** The address of the member that appended the frame, or `ROOM_ITSELF`. */
  readonly sender: number
  /** The peer that the entry counts against (see `ownerKey`). Empty for the room's own entries. */
  readonly owner: string
  /**
   * Members may join with different passwords, and this number is derived from the sender's. A
   * member with another password is sent the entry's position, but not its content.
   */
  readonly audience: number
  /**
   * If the entry says that a member has left or lost its access, that member's peer id and session.
   * The room needs them to remember its former members after hibernation. Otherwise empty.
   */
  readonly endpointBytes: Uint8Array
  /** The id by which the sender recognizes its frame. */
  readonly appendId: number
  /**
   * For a join or leave, the frame that states the member's rights. When a join is replayed, this
   * frame is sent before it. Empty if the edge checks no rights.
   */
  readonly accessFrame: Uint8Array
  /** The frame as the other members receive it. */
  readonly frame: Uint8Array
}

/** How an entry is stored while the room hibernates. */
export const STORED_ENTRY_FIELDS = {
  position: t.u32,
  atMs: t.u48,
  sender: t.u32,
  appendId: t.u32,
  owner: t.sized(t.text, t.u8),
  audience: t.u48,
  endpointBytes: t.sized(t.rest, t.u8),
  accessFrame: t.sized(t.rest),
  frame: t.sized(t.rest),
}

/** The values of the fields that do not apply to an entry. */
export const EMPTY_ENTRY_FIELDS = {
  appendId: 0,
  owner: '',
  audience: 0,
  endpointBytes: NO_BYTES,
  accessFrame: NO_BYTES,
}

/** An entry before the log has given it a position. */
export type NewEntry = Pick<StoredEntry, 'sender' | 'frame'> &
  Partial<Pick<StoredEntry, keyof typeof EMPTY_ENTRY_FIELDS>>

export function packEndpoint({ peer, session }: Endpoint): Uint8Array {
  return concat([peer, session])
}

export function unpackEndpoint(bytes: Uint8Array): Endpoint {
  return { peer: bytes.slice(0, PEER_ID_BYTES), session: bytes.slice(PEER_ID_BYTES) }
}

/** The part of the log that one peer occupies. */
interface OwnerUsage {
  readonly entries: Queue<StoredEntry>
  bytes: number
}

export class RoomLog {
  /** In the order of their positions. */
  readonly #entries = new Set<StoredEntry>()
  readonly #byOwner = new Map<string, OwnerUsage>()
  readonly #onEvicted: (entry: StoredEntry) => void
  #bytes = 0

  constructor(onEvicted: (entry: StoredEntry) => void) {
    this.#onEvicted = onEvicted
  }

  /** Entries must be added in the order of their positions. */
  add(entry: StoredEntry): void {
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

  after(position: number): StoredEntry[] {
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
    const entry = usage.entries.shift() as StoredEntry
    usage.bytes -= entryBytes(entry)

    if (usage.entries.length === 0) {
      this.#byOwner.delete(owner)
    }

    this.#entries.delete(entry)
    this.#bytes -= entryBytes(entry)
    this.#onEvicted(entry)
  }
}

export function entryBytes({ endpointBytes, accessFrame, frame }: StoredEntry): number {
  return ENTRY_OVERHEAD_BYTES + endpointBytes.length + accessFrame.length + frame.length
}

/**
 * Returns the key under which a peer's entries are counted. It uses only half of the peer id, which
 * is enough to tell peers apart and saves space when the log is stored for hibernation.
 */
export function ownerKey(peer: Uint8Array): string {
  return toBase64url(peer.subarray(0, peer.length / 2))
}
