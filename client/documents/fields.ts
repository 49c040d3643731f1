// A map in which one value wins. A write deletes the versions that it has seen, and adds its own.
// So versions that remain together were concurrent, and only those are compared by time.

import { Listeners } from '../core/api/listeners.ts'
import { checkChoice, checkOptions } from '../core/options.ts'
import type { FieldsOptions, SharedDocument, SharedFields } from './api.ts'

/** A version is stored in the slot `<Yjs client id>/<key>`. */
const keyOf = (slot: string) => slot.slice(slot.indexOf('/') + 1)

/** Uses the document's Y.Map of this name. */
export function fields<T>(
  { doc }: Pick<SharedDocument, 'doc'>,
  name: string,
  options: FieldsOptions<T> = {},
): SharedFields<T> {
  checkOptions('fields', options, ['conflict'])
  const { conflict = 'newest' } = options
  if (typeof conflict !== 'function') checkChoice('fields: conflict', conflict, ['newest', 'ask'])
  const map = doc.getMap<{ value: T; atMs: number }>(name)
  const listeners = new Listeners<{ change(key: string): void; conflict(key: string, versions: T[]): void }>(
    'fields',
    ['change', 'conflict'],
  )
  const slotsOf = (key: string) => [...map.entries()].filter(([slot]) => keyOf(slot) === key)
  const versionsOf = (key: string) =>
    slotsOf(key)
      .sort(([slot, one], [otherSlot, other]) => other.atMs - one.atMs || (slot < otherSlot ? -1 : 1))
      .map(([, { value }]) => value)
  const ask = (key: string) => {
    const versions = conflict === 'ask' ? versionsOf(key) : []
    if (versions.length > 1) listeners.emit('conflict', key, versions)
  }
  map.observe(({ keysChanged }) => {
    for (const key of new Set([...keysChanged].map(keyOf))) {
      listeners.emit('change', key)
      ask(key)
    }
  })
  return {
    get(key) {
      const versions = versionsOf(key)
      return versions.length > 1 && typeof conflict === 'function' ? conflict(versions) : versions[0]
    },
    set(key, value) {
      // Other devices get a copy too, so all devices read the same value.
      const version = JSON.parse(JSON.stringify({ value, atMs: Date.now() }))
      doc.transact(() => {
        for (const [slot] of slotsOf(key)) map.delete(slot)
        map.set(`${doc.clientID}/${key}`, version)
      })
    },
    on(event, listener) {
      // Earlier conflicts wait for the first listener.
      if (event === 'conflict' && !listeners.has(event))
        queueMicrotask(() => new Set([...map.keys()].map(keyOf)).forEach(ask))
      return listeners.add(event, listener)
    },
  }
}
