// Implements `fields()`, a key-value view of a Y.Map that lets the application choose how
// concurrent writes to the same key are resolved.
//
// Each writer stores its *version* of a key in a separate entry of the Y.Map.
// Writing to a key deletes all versions that the writer has seen, and adds a new one. Versions that
// exist side by side were therefore written concurrently, and only those are compared, using a
// hybrid logical clock.

import { decodeCbor, encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import { checkChoice, checkOptions, Listeners } from '../../../host/index.ts'
import type { FieldsOptions, SharedDocument, SharedFields } from '../api.ts'
import type { Doc, YMap } from '../yjs.ts'

/**
 * Versions with a timestamp further in the future than this do not advance this device's logical
 * clock.
 */
const CLOCK_AHEAD_MAX_MS = 10 * 60_000

interface Timestamp {
  readonly atMs: number
  /**
   * Breaks ties between writes in the same millisecond, and orders writes from a device whose clock
   * is behind.
   */
  readonly counter: number
}

interface Version extends Timestamp {
  /** Encoded as CBOR, so that types are preserved and every reader gets its own copy. */
  readonly value: Uint8Array
}

interface FieldEvents<T> {
  change(key: string): void
  conflict(key: string, versions: T[]): void
}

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
  document: Doc | Pick<SharedDocument, 'doc'>,
  name: string,
  options: FieldsOptions<T> = {},
): SharedFields<T> {
  const doc = (document as Partial<SharedDocument> | undefined)?.doc ?? (document as Doc)
  if (typeof doc?.getMap !== 'function') {
    throw new TypeError('fields: the first argument must be a Y.Doc or an open document')
  }

  if (typeof name !== 'string') {
    throw new TypeError("fields: the second argument must be a name, such as 'state'")
  }

  checkOptions('fields', options, ['conflict'])

  const { conflict = 'newest' } = options
  if (typeof conflict !== 'function') {
    checkChoice('fields: conflict', conflict, ['newest', 'ask'])
  }

  const map = doc.getMap<Version>(name)
  const listeners = new Listeners<FieldEvents<T>>('fields', ['change', 'conflict'])

  const reportConflict = (key: string) => {
    const values = conflict === 'ask' ? readValues<T>(map, key) : []
    if (values.length > 1) {
      listeners.emit('conflict', key, values)
    }
  }

  map.observe(({ keysChanged }) => {
    for (const key of toKeys(keysChanged)) {
      listeners.emit('change', key)
      reportConflict(key)
    }
  })

  const keys = () => toKeys(map.keys()).sort()

  return {
    get(key) {
      const values = readValues<T>(map, key)
      const hasConflict = values.length > 1
      return hasConflict && typeof conflict === 'function' ? conflict(values) : values[0]
    },
    set(key, value) {
      const version = { value: encodeCbor([value], 'set: value'), ...nextTimestamp(map) }
      doc.transact(() => {
        deleteVersions(map, key)
        map.set(`${doc.clientID}/${key}`, version)
      })
    },
    delete: (key) => doc.transact(() => deleteVersions(map, key)),
    keys,
    on(event, listener, listenerOptions) {
      // Report existing conflicts to the first listener.
      if (event === 'conflict' && !listeners.has(event)) {
        queueMicrotask(() => keys().forEach(reportConflict))
      }

      return listeners.add(event, listener, listenerOptions)
    },
  }
}

/** A version is stored under the entry name `<Yjs client id>/<key>`. */
function toKey(entryName: string): string {
  return entryName.slice(entryName.indexOf('/') + 1)
}

function toKeys(entryNames: Iterable<string>): string[] {
  return [...new Set(Array.from(entryNames, toKey))]
}

function findEntryNames(map: YMap<Version>, key: string): string[] {
  return [...map.keys()].filter((entryName) => toKey(entryName) === key)
}

/**
 * Returns a key's values, newest first. Sorting the names first makes every device order equal
 * timestamps in the same way.
 */
function readValues<T>(map: YMap<Version>, key: string): T[] {
  const entryNames = findEntryNames(map, key).sort()
  const versions = entryNames.map((entryName) => map.get(entryName) as Version).sort(newestFirst)

  return versions.map(({ value }) => decodeCbor(value)[0] as T)
}

function deleteVersions(map: YMap<Version>, key: string): void {
  for (const entryName of findEntryNames(map, key)) {
    map.delete(entryName)
  }
}

/** Returns a timestamp that is later than every plausible one in the map. */
function nextTimestamp(map: YMap<Version>): Timestamp {
  const nowMs = Date.now()
  const plausible = [...map.values()].filter(({ atMs }) => atMs <= nowMs + CLOCK_AHEAD_MAX_MS)
  const [latest] = plausible.sort(newestFirst)

  if (latest === undefined || latest.atMs < nowMs) {
    return { atMs: nowMs, counter: 0 }
  }

  return { atMs: latest.atMs, counter: latest.counter + 1 }
}

function newestFirst(one: Timestamp, other: Timestamp): number {
  return other.atMs - one.atMs || other.counter - one.counter
}
