// A shared map in which each key has one winning value.
//
// Writing to a key deletes all versions that the writer has seen, and adds a new version. Versions
// that exist side by side were therefore written concurrently, and only those are compared, using a
// hybrid logical clock.

import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { checkChoice, checkOptions, Listeners } from '../core/index.ts'
import type { FieldsOptions, SharedDocument, SharedFields } from './api.ts'

/** A version is stored in the slot `<Yjs client id>/<key>`. */
const keyOf = (slot: string) => slot.slice(slot.indexOf('/') + 1)

/**
 * Versions with a timestamp further in the future than this do not advance this device's logical
 * clock.
 */
const CLOCK_AHEAD_MAX_MS = 10 * 60_000

interface Version {
  /**
   * Encoded as CBOR, like messages, so that types are preserved and every reader gets its own copy.
   */
  readonly value: Uint8Array
  readonly atMs: number
  /**
   * Breaks ties between writes in the same millisecond, and orders writes from a device whose clock
   * is behind.
   */
  readonly counter: number
}

const newestFirst = (one: Version, other: Version) =>
  other.atMs - one.atMs || other.counter - one.counter

/**
 * Returns a key-value view of a document, and lets you choose how concurrent writes are resolved.
 * The values are stored in the document's Y.Map called `name`.
 *
 * @example
 * const settings = fields<string>(notes, 'settings')
 * settings.on('change', (key) => console.log(key, settings.get(key)))
 * settings.set('title', 'Groceries')
 */
export function fields<T>(
  { doc }: Pick<SharedDocument, 'doc'>,
  name: string,
  options: FieldsOptions<T> = {},
): SharedFields<T> {
  checkOptions('fields', options, ['conflict'])

  const { conflict = 'newest' } = options
  if (typeof conflict !== 'function') {
    checkChoice('fields: conflict', conflict, ['newest', 'ask'])
  }

  const map = doc.getMap<Version>(name)
  const listeners = new Listeners<{
    change(key: string): void
    conflict(key: string, versions: T[]): void
  }>('fields', ['change', 'conflict'])
  const slotsOf = (key: string) => [...map.entries()].filter(([slot]) => keyOf(slot) === key)
  const versionsOf = (key: string) =>
    slotsOf(key)
      .sort(
        ([slot, one], [otherSlot, other]) => newestFirst(one, other) || (slot < otherSlot ? -1 : 1),
      )
      .map(([, { value }]) => decodeCbor(value)[0] as T)

  const keys = () => [...new Set([...map.keys()].map(keyOf))].sort()
  const remove = (key: string) => {
    for (const [slot] of slotsOf(key)) {
      map.delete(slot)
    }
  }

  const reportConflict = (key: string) => {
    const versions = conflict === 'ask' ? versionsOf(key) : []
    if (versions.length > 1) {
      listeners.emit('conflict', key, versions)
    }
  }

  map.observe(({ keysChanged }) => {
    for (const key of new Set([...keysChanged].map(keyOf))) {
      listeners.emit('change', key)
      reportConflict(key)
    }
  })

  return {
    get(key) {
      const versions = versionsOf(key)
      return versions.length > 1 && typeof conflict === 'function'
        ? conflict(versions)
        : versions[0]
    },
    set(key, value) {
      const nowMs = Date.now()
      const [latest] = [...map.values()]
        .filter(({ atMs }) => atMs <= nowMs + CLOCK_AHEAD_MAX_MS)
        .sort(newestFirst)
      const clock =
        latest && latest.atMs >= nowMs
          ? { atMs: latest.atMs, counter: latest.counter + 1 }
          : { atMs: nowMs, counter: 0 }
      const version = { value: encodeCbor([value], 'set: value'), ...clock }
      doc.transact(() => {
        remove(key)
        map.set(`${doc.clientID}/${key}`, version)
      })
    },
    delete: (key) => doc.transact(() => remove(key)),
    keys,
    on(event, listener) {
      // Report existing conflicts to the first listener.
      if (event === 'conflict' && !listeners.has(event)) {
        queueMicrotask(() => keys().forEach(reportConflict))
      }

      return listeners.add(event, listener)
    },
  }
}
