// Reads the writes that a `hostMap` stores, for the client and for `waypost/server`.
// client/features/documents/views/host-map.ts explains the design.

import { tryDecodeCbor } from '../../core/base/formats/cbor.ts'

/** Each key's value, encoded as CBOR. */
export type EncodedValues = ReadonlyMap<string, Uint8Array>

export interface Write {
  readonly key: string
  readonly room: string
  readonly term: number
  /** Higher than that of every write to this key that the author had seen. */
  readonly revision: number
  /** Encoded as CBOR. A deletion has none, and is kept so that it overrules an earlier host too. */
  readonly value: Uint8Array | undefined
}

/**
 * A term is the edge's time at which a host connected, and the edge lets it run this far ahead of
 * its clock (protocol/rooms/server/limits.ts). A term beyond that has been forged.
 */
const TERM_LEAD_MAX_MS = 60_000

/** True if `term` can belong to a host that came after the host of `ownTerm`. */
export function isLaterTerm(term: number, ownTerm: number, nowMs: number): boolean {
  return term > ownTerm && term <= nowMs + TERM_LEAD_MAX_MS
}

export function listWrites(writes: { toArray(): unknown[] }): Write[] {
  return writes.toArray().filter(isWrite)
}

function isWrite(element: unknown): element is Write {
  const { key, room, term, revision, value } = (element ?? {}) as Partial<Write>

  return (
    typeof key === 'string' &&
    typeof room === 'string' &&
    Number.isFinite(term) &&
    Number.isFinite(revision) &&
    (value === undefined || value instanceof Uint8Array)
  )
}

/** Returns each room's last write to each key under its highest term. */
export function findStanding(writes: Write[]): Write[] {
  const roomAndKey = ({ room, key }: Write) => JSON.stringify([room, key])

  const standing = new Map<string, Write>()
  for (const write of writes) {
    const rival = standing.get(roomAndKey(write))
    if (rival === undefined || write.term >= rival.term) {
      standing.set(roomAndKey(write), write)
    }
  }

  return writes.filter((write) => standing.get(roomAndKey(write)) === write)
}

/** Equal revisions keep their order in the Y.Array, which is the same on every device. */
export function readValues(writes: Write[]): EncodedValues {
  const oldestFirst = findStanding(writes).sort((one, other) => one.revision - other.revision)

  const values = new Map<string, Uint8Array>()
  for (const { key, value } of oldestFirst) {
    // A malformed value counts as a deletion.
    if (value === undefined || tryDecodeCbor(value).length === 0) {
      values.delete(key)
    } else {
      values.set(key, value)
    }
  }

  return values
}

export function decode(value: Uint8Array | undefined): unknown {
  return value && tryDecodeCbor(value)[0]
}
