// Measures the heap usage of the largest y-websocket documents that the edge accepts. It uses the
// kinds of content that need the most memory per encoded byte.

import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, it } from 'vitest'
import * as Y from 'yjs'
import { estimateWeight } from '../../../../durable-objects/features/compat/y-websocket/weight.ts'
import { MIB } from '../../../../protocol/core/base/units.ts'
import { DOCUMENT_WEIGHT_MAX } from '../../../../protocol/features/compat/y-websocket/limits.ts'

setFlagsFromString('--expose-gc')
const collectGarbage = runInNewContext('gc') as () => void

function usedBytes(): number {
  collectGarbage()
  const { heapUsed, arrayBuffers } = process.memoryUsage()
  return heapUsed + arrayBuffers
}

const times = <Value>(count: number, make: (index: number) => Value) =>
  Array.from({ length: count }, (_, index) => make(index))
const listOf = (make: (index: number) => unknown) => (doc: Y.Doc, count: number) =>
  doc.getArray().insert(0, times(count, make))

const SHAPES: Record<string, (doc: Y.Doc, count: number) => unknown> = {
  'empty maps': listOf(() => new Y.Map()),
  'XML elements': listOf(() => new Y.XmlElement('p')),
  subdocuments: listOf((index) => new Y.Doc({ guid: `${index}` })),
  'objects with unique keys': listOf((index) => ({ [`k${index}`]: 0.5 })),
  'byte arrays in a value': (doc, count) =>
    doc.getArray().insert(0, [times(count, () => new Uint8Array())]),
  'objects in an embed': (doc, count) =>
    doc.getText().insertEmbed(
      0,
      times(count, (index) => ({ [`k${index}`]: [] })),
    ),
  'root types': (doc, count) => times(count, (index) => doc.getMap(`${index}`).set('a', 1)),
  'single characters': (doc, count) => times(count, () => doc.getText().insert(0, 'a')),
  'long text': (doc, count) => doc.getText().insert(0, `€${'a'.repeat(count * 100)}`),
}

function updateOf(shape: string, count: number): Uint8Array {
  const doc = new Y.Doc()
  doc.transact(() => SHAPES[shape]?.(doc, count))
  return Y.encodeStateAsUpdate(doc)
}

it.each(Object.keys(SHAPES))(
  'the largest accepted document that consists of %s uses less than 32 MB of memory',
  (shape) => {
    // Yjs needs quadratic time to encode root types, so only a part of that document is built.
    const parts = shape === 'root types' ? 8 : 1
    const count = Math.floor(
      (1_000 * DOCUMENT_WEIGHT_MAX) / parts / (estimateWeight(updateOf(shape, 1_000)) as number),
    )
    const update = updateOf(shape, count)
    const before = usedBytes()
    const doc = new Y.Doc()
    Y.applyUpdate(doc, update)
    const snapshot = Y.encodeStateAsUpdate(doc)
    const bytes = parts * (usedBytes() - before + update.length)
    console.log(
      `${shape}: ${parts * count} take ${(bytes / MIB).toFixed(1)} MiB, and ${parts * snapshot.length} bytes in storage`,
    )

    // Before the room refuses an update, it may hold both a full document and an update of the same
    // size in memory.
    expect(2 * bytes).toBeLessThan(64_000_000)
    expect(doc.store.clients.size).toBe(1)
  },
)

it('estimates more than 181 MB of heap for an update with 300,000 empty maps, and treats a truncated update as malformed', () => {
  const update = updateOf('empty maps', 3_000)
  expect(100 * (estimateWeight(update) as number)).toBeGreaterThan(181_000_000)
  expect(estimateWeight(update.subarray(0, 100))).toBeUndefined()
})
