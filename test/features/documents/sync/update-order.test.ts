// A device gets edits from the log, from live frames and from peers, in any order and in any
// grouping. Once it has them all, it must show them all.

import { expect, it } from 'vitest'
import * as Y from 'yjs'
import { applyUpdates, mergeLog, tryUpdates } from '../../../../client/features/documents/yjs.ts'
import { Random } from '../../../faults/payloads.ts'

const WRITERS = 4
const EDITS = 14
const HISTORIES = 300

function recordEdit(doc: Y.Doc, edit: () => void): Uint8Array {
  let recorded: Uint8Array = new Uint8Array()
  doc.once('update', (update) => {
    recorded = update
  })

  edit()
  return recorded
}

/** Two writers take turns to add a letter, so each edit depends on the other's previous one. */
function takeTurns(letters: string): Uint8Array[] {
  const docs = [new Y.Doc(), new Y.Doc()]

  // Yjs begins an update with the edits of the highest client id, which is the second writer's.
  docs.forEach((doc, index) => {
    doc.clientID = index + 1
  })

  return [...letters].map((letter, index) => {
    const writer = docs[index % 2]!
    const other = docs[(index + 1) % 2]!
    const update = recordEdit(writer, () => writer.getText('body').insert(index, letter))
    Y.applyUpdate(other, update)

    return update
  })
}

it('applies an early edit that arrived together with a later one that depends on it', () => {
  const [a, b, c, d, e] = takeTurns('abcde')
  const doc = new Y.Doc()

  applyUpdates(doc, [Y.mergeUpdates([b!, e!])])
  applyUpdates(doc, [a!])
  expect(doc.getText('body').toString()).toBe('ab')

  applyUpdates(doc, [c!, d!])
  expect(doc.getText('body').toString()).toBe('abcde')
})

it('applies an early edit whose dependency first came in an update that Yjs gave up on', () => {
  const [a, b] = takeTurns('ab')
  const doc = new Y.Doc()

  // Yjs inserts the letter, and throws when it gets to the missing list of deletions.
  const truncated = a!.subarray(0, -1)
  applyUpdates(doc, [b!, truncated, a!])

  expect(doc.getText('body').toString()).toBe('ab')
})

function editAtRandom(doc: Y.Doc, random: Random): void {
  const text = doc.getText('body')
  const position = Math.floor(random.between(0, text.length))

  const append = () => text.insert(text.length, 'xy')
  const insert = () => text.insert(position, 'z')
  const erase = () => text.delete(position, 1)
  const replaceList = () => doc.getMap('lists').set('current', Y.Array.from([position]))

  // Appending makes an edit depend on the one before it, so it is the most frequent choice.
  const shouldAppend = text.length === 0 || random.next() < 0.7
  const edit = shouldAppend ? append : random.pick([insert, erase, replaceList])
  edit()
}

/** Most edits build on all earlier ones, and some are made offline. */
function createHistory(random: Random): Uint8Array[] {
  const writers = Array.from({ length: WRITERS }, () => new Y.Doc())
  for (const writer of writers) {
    writer.clientID = Math.floor(random.between(0, 2 ** 32))
  }

  const updates: Uint8Array[] = []
  for (let count = 0; count < EDITS; count++) {
    const writer = random.pick(writers)
    const isOnline = random.next() < 0.8
    if (isOnline) {
      applyUpdates(writer, updates)
    }

    updates.push(recordEdit(writer, () => editAtRandom(writer, random)))
  }

  return updates
}

function shuffleAndGroup(updates: readonly Uint8Array[], random: Random): Uint8Array[] {
  const remaining = random.shuffled(updates)
  const groups: Uint8Array[] = []
  while (remaining.length > 0) {
    groups.push(Y.mergeUpdates(remaining.splice(0, random.pick([1, 2, 3]))))
  }

  return groups
}

function readContent(updates: readonly Uint8Array[]) {
  const doc = new Y.Doc()
  applyUpdates(doc, updates)

  return { body: doc.getText('body').toString(), lists: doc.getMap('lists').toJSON() }
}

it('shows the same content for any order and grouping, also by way of a checkpoint', () => {
  for (let seed = 0; seed < HISTORIES; seed++) {
    const random = new Random(`history ${seed}`)
    const history = createHistory(random)
    const expected = readContent(history)

    const arrivals = shuffleAndGroup(history, random)
    expect(readContent(arrivals), `seed ${seed}`).toEqual(expected)

    const half = Math.floor(arrivals.length / 2)
    const checkpoint = mergeLog(arrivals.slice(0, half))!
    expect(readContent([checkpoint, ...arrivals.slice(half)]), `seed ${seed}`).toEqual(expected)
  }
})

it('notices a deep deletion even if Yjs cleans up formatting afterwards', () => {
  const source = new Y.Doc({ gc: false })
  source.getText('body').insert(0, 'a', { bold: true })

  let map = source.getMap('nested')
  for (let depth = 0; depth < 1_100; depth++) {
    map = map.set('child', new Y.Map())
  }
  source.getMap('nested').delete('child')

  const target = new Y.Doc()
  target.getText('body')

  expect(tryUpdates(target, [Y.encodeStateAsUpdate(source)])).toBe(false)
})
