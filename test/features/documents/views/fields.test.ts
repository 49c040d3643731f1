// Tests conflicts in `fields` between two Y.Docs.

import { afterEach, expect, it, vi } from 'vitest'
import * as Y from 'yjs'
import { type FieldsOptions, fields } from '../../../../client/features/documents/index.ts'

afterEach(() => vi.useRealTimers())

/** Ada writes 1. Bob writes 2 later, without having seen Ada's write. */
function conflicting(options?: FieldsOptions<number>) {
  const [one, other] = [new Y.Doc(), new Y.Doc()]
  const [ada, bob] = [fields({ doc: one }, 'map', options), fields({ doc: other }, 'map', options)]
  const sync = () => {
    Y.applyUpdate(one, Y.encodeStateAsUpdate(other))
    Y.applyUpdate(other, Y.encodeStateAsUpdate(one))
    return [ada.get('a/b'), bob.get('a/b')]
  }

  vi.setSystemTime(1_000)
  ada.set('a/b', 1)
  vi.setSystemTime(2_000)
  bob.set('a/b', 2)

  return { ada, bob, sync }
}

it('the newest concurrent write wins, and a subsequent write wins even if its author has a slow clock', () => {
  const { ada, sync } = conflicting()
  expect(sync()).toEqual([2, 2])
  vi.setSystemTime(0)
  ada.set('a/b', 3)
  expect(sync()).toEqual([3, 3])
})

it('a custom resolver receives the conflicting values in the same order on each device', () => {
  expect(conflicting({ conflict: (versions) => Number(versions.join('')) }).sync()).toEqual([
    21, 21,
  ])
})

it('the `ask` strategy reports a conflict, even to a listener that is added later', async () => {
  const { ada, bob, sync } = conflicting({ conflict: 'ask' })
  const [early, late] = [vi.fn(), vi.fn()]
  ada.on('conflict', early)
  await Promise.resolve()
  sync()
  bob.on('conflict', late)
  await Promise.resolve()

  for (const listener of [early, late]) {
    expect(listener.mock.calls).toEqual([['a/b', [2, 1]]])
  }
})

it('values keep their types, and unsupported values throw', () => {
  const [one, other] = [new Y.Doc(), new Y.Doc()]
  const value = new Map([[1, new Date(0)]])
  fields({ doc: one }, 'map').set('a', value)
  Y.applyUpdate(other, Y.encodeStateAsUpdate(one))
  expect(fields({ doc: other }, 'map').get('a')).toEqual(value)
  expect(() => fields({ doc: one }, 'map').set('a', () => {})).toThrow(TypeError)
})
