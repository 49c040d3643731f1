// Implements `hostMap()`, a map in a document in which a room's new host overrules the old one.
//
// A host that has been replaced may go on writing until it notices, and a Y.Map would choose
// between the two hosts' writes at random. So each write is appended to a Y.Array, with the host's
// *term*, a number that grows with each new host. Of a room's writes to a key, only the one with
// the highest term *stands*, and the next write removes the others. (A Y.Map with an entry for each
// term would keep the names of removed entries forever.)
//
// The terms of different rooms say nothing about which write came first, so the standing writes of
// several rooms are ordered by their `revision` instead.
//
// A modified client can put anything into the array. That must neither break reading, nor keep
// later hosts from writing.

import type { Array as YArray } from 'yjs'
import { encodeCbor, tryDecodeCbor } from '../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { Listeners, type Room } from '../core/index.ts'
import type { HostMap, SharedDocument } from './api.ts'

interface Write {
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
 * its clock (protocol/core/room/server/room-state.ts). A term beyond that has been forged.
 */
const TERM_LEAD_MAX_MS = 60_000

/**
 * Returns a map that everyone can read, and that only the room's host can write. It is stored in
 * the document's Y.Array called `name`.
 *
 * If two hosts write the same key, the later host wins, in whatever order their writes arrive. A
 * replaced host's write to a key that no later host has written still counts.
 *
 * The hosts of several rooms can share a map, for example in a lobby's document. Between rooms, a
 * write replaces those that its author has seen. A deleted key still takes up a little space.
 *
 * @example
 * const winners = hostMap<string>(room, await openDocument(room), 'winners')
 * winners.on('change', () => console.log(winners.entries()))
 * if (room.host.isSelf) winners.set('round 1', 'ada')
 */
export function hostMap<T>(
  room: Pick<Room, 'name' | 'now'> & { readonly host: Pick<Room['host'], 'isSelf' | 'term'> },
  { doc }: Pick<SharedDocument, 'doc'>,
  name: string,
): HostMap<T> {
  const writes = doc.getArray<unknown>(name)
  const writesTo = (key: string) => listWrites(writes).filter((write) => write.key === key)
  const read = (from: Write[]) => readValues(from) as Map<string, T>

  const write = (key: string, value: Uint8Array | undefined) => {
    const { isSelf, term } = room.host
    if (!isSelf) {
      throw new WaypostError('not-allowed', `hostMap: only the host may write to '${name}'`, {
        hint: 'Check `room.host.isSelf` first, or send the change to `room.host`.',
      })
    }

    const earlier = writesTo(key)
    const isRival = (other: Write) => other.key === key && other.room === room.name
    const possibleTermMax = room.now() + TERM_LEAD_MAX_MS

    const isByLaterHost = (other: Write) => other.term > term && other.term <= possibleTermMax
    if (earlier.filter(isRival).some(isByLaterHost)) {
      const message = `hostMap: a later host has written '${key}' in '${name}'`
      throw new WaypostError('not-allowed', message, {
        hint: 'Wait for the `host` event. If none comes, the write was forged, so join again.',
      })
    }

    const revision = earlier.reduce((highest, other) => Math.max(highest, other.revision), 0) + 1
    const others = listWrites(writes).filter((other) => !isRival(other))

    doc.transact(() => {
      keepOnly(writes, findStanding(others))
      writes.push([{ key, room: room.name, term, revision, value }])
    })
  }

  return {
    get: (key) => read(writesTo(key)).get(key),
    has: (key) => read(writesTo(key)).has(key),
    set: (key, value) => write(key, encodeCbor([value], 'set: value')),
    delete: (key) => write(key, undefined),
    entries: () => [...read(listWrites(writes))],
    values: () => [...read(listWrites(writes)).values()],
    on: createOn(writes),
  }
}

function listWrites(writes: YArray<unknown>): Write[] {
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
function findStanding(writes: Write[]): Write[] {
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
function readValues(writes: Write[]): Map<string, unknown> {
  const oldestFirst = findStanding(writes).sort((one, other) => one.revision - other.revision)

  const values = new Map<string, unknown>()
  for (const { key, value } of oldestFirst) {
    // A malformed value counts as a deletion.
    const decoded = value === undefined ? [] : tryDecodeCbor(value)
    if (decoded.length === 0) {
      values.delete(key)
    } else {
      values.set(key, decoded[0])
    }
  }

  return values
}

function keepOnly(writes: YArray<unknown>, standing: Write[]): void {
  const kept = new Set<unknown>(standing)

  for (const [index, element] of [...writes.toArray().entries()].reverse()) {
    if (!kept.has(element)) {
      writes.delete(index)
    }
  }
}

/** Observes the array only while there are listeners, because a document can outlive many maps. */
function createOn(writes: YArray<unknown>): HostMap<unknown>['on'] {
  const listeners = new Listeners<{ change(): void }>('hostMap', ['change'])
  const emitChange = () => listeners.emit('change')
  let isObserving = false

  return (event, listener) => {
    const removeListener = listeners.add(event, listener)
    if (!isObserving) {
      isObserving = true
      writes.observe(emitChange)
    }

    return () => {
      removeListener()
      if (isObserving && !listeners.has(event)) {
        isObserving = false
        writes.unobserve(emitChange)
      }
    }
  }
}
