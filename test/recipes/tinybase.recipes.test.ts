// Tests how the TinyBase binding merges edits. pages.recipes.test.ts runs it with a real edge and a
// browser's storage.

import { createStore, type Store } from 'tinybase'
import { createYjsPersister } from 'tinybase/persisters/persister-yjs'
import { describe, expect, it } from 'vitest'
import { applyUpdate, Doc, encodeStateAsUpdate } from 'yjs'
import { bindStore } from './generated/tinybase/bind-store.ts'

/** Yjs resolves conflicts by client id, so the tests choose it. */
const docOf = (clientID: number) => Object.assign(new Doc(), { clientID })

function device(clientId: number, store: Store = createStore(), doc = docOf(clientId)) {
  const errors: unknown[] = []
  return { doc, store, errors, unbind: bindStore(store, { doc }, (error) => errors.push(error)) }
}

function sync(one: { doc: Doc }, other: { doc: Doc }): void {
  applyUpdate(one.doc, encodeStateAsUpdate(other.doc))
  applyUpdate(other.doc, encodeStateAsUpdate(one.doc))
}

describe.each([
  [1, 2],
  [2, 1],
])('the TinyBase binding with the client ids %i and %i', (adaId, bobId) => {
  function pair(create: () => Store = createStore) {
    const [ada, bob] = [device(adaId, create()), device(bobId, create())]
    function mergeTo(tables: object, values = {}) {
      sync(ada, bob)
      const reloaded = device(adaId, create(), ada.doc)
      reloaded.unbind()

      for (const { store } of [ada, bob, reloaded]) {
        expect(store.getContent()).toEqual([tables, values])
      }
    }

    return { ada, bob, mergeTo }
  }

  it('merges concurrent first writes to the same table and row, and syncs deletions', () => {
    const { ada, bob, mergeTo } = pair()
    const dog = { toys: ['ball'], home: { floor: 1 }, owner: null }
    ada.store.setCell('pets', 'cat', 'legs', 4).setValue('open', false)
    bob.store.setCell('pets', 'cat', 'name', 'Tom').setRow('pets', 'dog', dog)
    mergeTo({ pets: { cat: { legs: 4, name: 'Tom' }, dog } }, { open: false })
    ada.store.delTables()
    bob.store.delValues().setCell('pets', 'elk', 'legs', 4)
    mergeTo({ pets: { elk: { legs: 4 } } })
    ada.store.delRow('pets', 'elk')
    mergeTo({})
    expect([...ada.errors, ...bob.errors]).toEqual([])
  })

  it('agrees on one value for a cell, and keeps the changed cells of a deleted row', () => {
    const { ada, bob, mergeTo } = pair()
    ada.store.setRow('pets', 'cat', { age: adaId, legs: 4 })
    bob.store.setCell('pets', 'cat', 'age', bobId)
    mergeTo({ pets: { cat: { age: 2, legs: 4 } } })
    ada.store.delRow('pets', 'cat')
    bob.store.setCell('pets', 'cat', 'age', 3)
    mergeTo({ pets: { cat: { age: 3 } } })
  })

  it("does not publish a new device's default values or a transaction that was rolled back", () => {
    const flag = { type: 'boolean', default: false } as const
    const { ada, bob, mergeTo } = pair(() =>
      createStore().setSchema({ pets: { sold: flag } }, { open: flag }),
    )
    ada.store.setValue('open', true).setCell('pets', 'cat', 'sold', true)
    bob.store.transaction(
      () => bob.store.setValue('open', true),
      () => true,
    )
    mergeTo({ pets: { cat: { sold: true } } }, { open: true })
    bob.store.delRow('pets', 'cat')
    mergeTo({}, { open: true })
  })

  it('reports a malformed entry and a listener that throws, and keeps working', () => {
    const { ada, bob, mergeTo } = pair()
    const thrown = new Error('a bug in the app')
    ada.store.addValuesListener(() => {
      throw thrown
    })
    bob.doc.getMap('tinybase-cells').set('not JSON', '1')
    bob.store.setValue('open', true)
    mergeTo({}, { open: true })
    expect(ada.errors).toEqual([expect.any(SyntaxError), thrown])
    ada.store.setCell('pets', 'cat', 'legs', 4)
    mergeTo({ pets: { cat: { legs: 4 } } }, { open: true })
    bob.doc.getMap('tinybase-cells').set('["pets","__proto__","polluted"]', '1')
    expect('polluted' in {}).toBe(false)
  })

  it('stops in both directions, and refuses a store that already has rows', () => {
    const { ada, bob } = pair()
    ada.unbind()
    ada.store.setCell('pets', 'cat', 'legs', 4)
    bob.store.setCell('pets', 'dog', 'legs', 4)
    sync(ada, bob)
    expect([ada, bob].map(({ store }) => store.getRowIds('pets'))).toEqual([['cat'], ['dog']])
    expect(() => bindStore(ada.store, ada)).toThrow('before you add rows')
  })
})

it("TinyBase's own Yjs persister loses rows to a new device, as the recipe warns", async () => {
  const [ada, bob] = [{ doc: docOf(1) }, { doc: docOf(2) }]
  await createYjsPersister(
    createStore().setCell('pets', 'cat', 'legs', 4),
    ada.doc,
  ).startAutoPersisting()
  await createYjsPersister(createStore(), bob.doc).startAutoPersisting()
  expect(JSON.stringify(ada.doc)).toContain('cat')
  sync(ada, bob)
  expect(JSON.stringify(ada.doc)).not.toContain('cat')
})
