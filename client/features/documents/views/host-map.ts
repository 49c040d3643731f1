// Implements `hostMap()`, a map in a document in which a room's new host overrules the old one.
//
// A host that has been replaced may go on writing until it notices, and a Y.Map would choose
// between the two hosts' writes at random. So each write is appended to a Y.Array, with the host's
// *term*, a number that grows with each new host. Of a room's writes to a key, only the one with
// the highest term *stands*, and the next write removes the others. (A Y.Map with an entry for each
// term would keep the names of removed entries forever.)
//
// For example, host A (term 100) is cut off, and host B (term 200) takes over and sets `turn` to
// 'bob'. A has not noticed, and sets it to 'ada' a moment later. Everyone reads 'bob'.
//
// The terms of different rooms say nothing about which write came first, so the standing writes of
// several rooms are ordered by their `revision` instead.
//
// A modified client can put anything into the array. That must neither break reading, nor keep
// later hosts from writing.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { equalBytes } from '../../../../protocol/core/base/formats/bytes.ts'
import { encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import {
  decode,
  type EncodedValues,
  findStanding,
  isLaterTerm,
  listWrites,
  readValues,
  type Write,
} from '../../../../protocol/features/documents/host-writes.ts'
import { Listeners, type Room } from '../../../core/index.ts'
import type { HostMap, HostMapChange, ReadonlyHostMap, SharedDocument } from '../api.ts'
import type { Doc, YArray } from '../yjs.ts'
import { checkViewArguments } from './view-arguments.ts'

type AnyValues = Record<string, unknown>

/**
 * Returns a map that everyone can read, and that only the host of `room` can write. It is stored in
 * the document's Y.Array called `name`. `Values` gives each key its type, as in
 * `{ endsAt: number }`, or one type to all keys, as in `Record<string, number>`.
 *
 * If two hosts of a room write the same key, the later host wins, in whatever order their writes
 * arrive. A replaced host's write to a key that no later host has written still counts.
 *
 * The hosts of several rooms can share a map, for example in a lobby's document. If two of them
 * write the same key at once, one write is lost, so give each match a key of its own. A deleted key
 * still takes up a little space.
 *
 * @example
 * const winners = hostMap<Record<string, string>>(openDocument(room), 'winners', room)
 * winners.on('change', () => console.log(winners.entries()))
 * if (room.host.isSelf) winners.set('round 1', 'ada')
 */
export function hostMap<Values extends object = Record<string, unknown>>(
  document: Doc | Pick<SharedDocument, 'doc'>,
  name: string,
  room: Pick<Room, 'name' | 'now' | 'host'>,
): HostMap<Values>
/**
 * Without a room, the map is read-only. Use it before a match, or offline.
 *
 * @example
 * const winners = hostMap(openDocument(room), 'results').values()
 */
export function hostMap<Values extends object = Record<string, unknown>>(
  document: Doc | Pick<SharedDocument, 'doc'>,
  name: string,
): ReadonlyHostMap<Values>
export function hostMap(
  document: Doc | Pick<SharedDocument, 'doc'>,
  name: string,
  room?: Pick<Room, 'name' | 'now' | 'host'>,
): HostMap<AnyValues> {
  const doc = checkViewArguments('hostMap', document, name)
  if (room !== undefined && typeof room?.now !== 'function') {
    throw new TypeError('hostMap: the third argument must be a room, from waypost.room()')
  }

  const writes = doc.getArray<unknown>(name)
  const writesTo = (key: string) => listWrites(writes).filter((write) => write.key === key)
  const readAll = () => readValues(listWrites(writes))

  const write = (key: string, value: Uint8Array | undefined) => {
    if (room === undefined) {
      throw new TypeError(`hostMap: to write to '${name}', pass the room as the third argument`)
    }

    // Readers ignore a write with any other key, such as the number of a round.
    if (typeof key !== 'string') {
      throw new TypeError('hostMap: a key must be a string')
    }

    const { isSelf, term } = room.host ?? { isSelf: false, term: 0 }
    if (!isSelf) {
      throw new WaypostError('not-allowed', `hostMap: only the host may write to '${name}'`, {
        hint: 'Check `room.host.isSelf` first, or send the change to `room.host`.',
      })
    }

    const earlier = writesTo(key)
    const isSameRoomAndKey = (other: Write) => other.key === key && other.room === room.name

    const isByLaterHost = (other: Write) => isLaterTerm(other.term, term, room.now())
    if (earlier.filter(isSameRoomAndKey).some(isByLaterHost)) {
      const message = `hostMap: a later host has written '${key}' in '${name}'`
      throw new WaypostError('not-allowed', message, {
        hint: 'Wait for the `host` event. If none comes, the write was forged, so join again.',
      })
    }

    const revision = earlier.reduce((highest, other) => Math.max(highest, other.revision), 0) + 1
    const others = listWrites(writes).filter((other) => !isSameRoomAndKey(other))

    // Our write replaces this room's earlier ones. We also remove all that have been overruled.
    doc.transact(() => {
      keepOnly(writes, findStanding(others))
      writes.push([{ key, room: room.name, term, revision, value }])
    })
  }

  return {
    get: (key) => decode(readValues(writesTo(key)).get(key)),
    has: (key) => readValues(writesTo(key)).has(key),
    set: (key, value) => write(key, encodeCbor([value], 'set: value')),
    delete: (key) => write(key, undefined),
    get size() {
      return readAll().size
    },
    keys: () => [...readAll().keys()],
    values: () => [...readAll().values()].map(decode),
    entries: () => [...readAll()].map(([key, value]) => [key, decode(value)]),
    on: createOn(writes),
  }
}

function listChanges(before: EncodedValues, after: EncodedValues): HostMapChange<AnyValues>[] {
  const keys = new Set([...before.keys(), ...after.keys()])

  return [...keys].flatMap((key) => {
    const previous = before.get(key)
    const value = after.get(key)
    const isUnchanged = previous !== undefined && value !== undefined && equalBytes(previous, value)

    return isUnchanged ? [] : [{ key, value: decode(value), previous: decode(previous) }]
  })
}

function keepOnly(writes: YArray<unknown>, standing: Write[]): void {
  const kept = new Set<unknown>(standing)

  for (const [index, element] of [...writes.toArray().entries()].reverse()) {
    if (!kept.has(element)) {
      writes.delete(index)
    }
  }
}

/** Stops observing the array once nobody listens, because a document can outlive many maps. */
function createOn(writes: YArray<unknown>): HostMap<AnyValues>['on'] {
  type Events = { change(changes: HostMapChange<AnyValues>[]): void }
  const listeners = new Listeners<Events>('hostMap', ['change'])
  let isObserving = false
  let reported: EncodedValues = new Map()

  const onWrite = () => {
    if (!listeners.has('change')) {
      isObserving = false
      writes.unobserve(onWrite)
      return
    }

    const current = readValues(listWrites(writes))
    const changes = listChanges(reported, current)
    reported = current

    // A write may change nothing, because it has been overruled or repeats the value.
    if (changes.length > 0) {
      listeners.emit('change', changes)
    }
  }

  return (event, listener, options) => {
    const remove = listeners.add(event, listener, options)
    if (!isObserving) {
      isObserving = true
      reported = readValues(listWrites(writes))
      writes.observe(onWrite)
    }

    return remove
  }
}
