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

import type { Array as YArray } from 'yjs'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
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
  room: { readonly name: string; readonly host: Pick<Room['host'], 'isSelf' | 'term'> },
  { doc }: Pick<SharedDocument, 'doc'>,
  name: string,
): HostMap<T> {
  const writes = doc.getArray<Write>(name)
  const writesTo = (key: string) => writes.toArray().filter((write) => write.key === key)
  const read = (from: Write[]) => readValues(from) as Map<string, T>

  const write = (key: string, value: Uint8Array | undefined) => {
    const { isSelf, term } = room.host
    const earlier = writesTo(key)

    const isReplaced = earlier.some((other) => other.room === room.name && other.term > term)
    if (!isSelf || isReplaced) {
      throw new WaypostError('not-allowed', `hostMap: only the host may write to '${name}'`, {
        hint: 'Check `room.host.isSelf` first, or send the change to `room.host`.',
      })
    }

    const revision = Math.max(0, ...earlier.map((other) => other.revision)) + 1
    doc.transact(() => {
      writes.push([{ key, room: room.name, term, revision, value }])
      removeOverruled(writes)
    })
  }

  return {
    get: (key) => read(writesTo(key)).get(key),
    has: (key) => read(writesTo(key)).has(key),
    set: (key, value) => write(key, encodeCbor([value], 'set: value')),
    delete: (key) => write(key, undefined),
    entries: () => [...read(writes.toArray())],
    values: () => [...read(writes.toArray()).values()],
    on: createOn(writes),
  }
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
    if (value === undefined) {
      values.delete(key)
    } else {
      values.set(key, decodeCbor(value)[0])
    }
  }

  return values
}

function removeOverruled(writes: YArray<Write>): void {
  const all = writes.toArray()
  const standing = new Set(findStanding(all))

  for (const [index, write] of [...all.entries()].reverse()) {
    if (!standing.has(write)) {
      writes.delete(index)
    }
  }
}

/** Observes the array only while there are listeners, because a document can outlive many maps. */
function createOn(writes: YArray<Write>): HostMap<unknown>['on'] {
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
