// Generates the log of three people who edit one Yjs document at random, often without seeing each
// other's edits.

import * as Y from 'yjs'
import { seeded } from '../support/seeded-random.ts'

/**
 * Values that JavaScript engines could encode differently, such as split surrogates, a byte order
 * mark and unusual numbers.
 */
const WORDS = ['a', 'word ', 'ü', '日本', '😀', '\ud83d', '\ufeff', '\n']
const VALUES = [
  0.1,
  -0,
  1e21,
  2 ** 40,
  NaN,
  null,
  true,
  'text',
  { b: 1, 2: [3], a: {} },
  Uint8Array.of(1, 2),
]
const FORMATS = [
  { bold: true },
  { bold: null },
  { italic: true },
  { link: { href: '/a', at: 0.1 } },
]

type Below = (limit: number) => number

const oneOf = <T>(below: Below, values: readonly T[]) => values[below(values.length)] as T

function editText(text: Y.Text, below: Below): void {
  const at = below(text.length + 1)
  const length = Math.min(1 + below(6), text.length - at)
  oneOf(below, [
    () => text.insert(at, oneOf(below, WORDS)),
    () => text.insert(at, oneOf(below, WORDS), { ...oneOf(below, FORMATS) }),
    () => text.insertEmbed(at, { image: below(9) }),
    () => text.format(at, length, oneOf(below, FORMATS)),
    () => text.delete(at, length),
  ])()
}

function editXml(page: Y.XmlFragment, below: Below): void {
  const at = below(page.length + 1)
  const paragraph = page.get(at)
  if (!(paragraph instanceof Y.XmlElement)) {
    const added = new Y.XmlElement('p')
    page.insert(below(page.length + 1), [added])
    added.insert(0, [new Y.XmlText('paragraph')])
  } else if (below(12) === 0) page.delete(at)
  else if (below(8) === 0) paragraph.setAttribute('align', oneOf(below, WORDS))
  else if (paragraph.firstChild instanceof Y.XmlText) editText(paragraph.firstChild, below)
}

function editMap(map: Y.Map<unknown>, below: Below): void {
  const key = `key ${below(4)}`
  const value = map.get(key)
  if (below(6) === 0) map.delete(key)
  else if (value instanceof Y.Text) editText(value, below)
  else if (value instanceof Y.Array) value.insert(below(value.length + 1), [oneOf(below, VALUES)])
  else
    map.set(key, oneOf<unknown>(below, [new Y.Text('nested'), new Y.Array(), oneOf(below, VALUES)]))
}

function newWriter(clientID: number) {
  const doc = Object.assign(new Y.Doc(), { clientID })
  const [text, page, map] = [doc.getText('text'), doc.getXmlFragment('page'), doc.getMap('map')]
  const undo = new Y.UndoManager([text, page, map], { captureTimeout: 0 })
  const unsaved: Uint8Array[] = []
  doc.on('update', (update, origin) => origin === 'log' || unsaved.push(update))
  const edit = (below: Below) =>
    oneOf<() => unknown>(below, [
      () => editText(text, below),
      () => editXml(page, below),
      () => editXml(page, below),
      () => editMap(map, below),
      () => (below(3) === 0 ? undo.redo() : undo.undo()),
    ])()
  return { doc, unsaved, edit, entriesRead: 0 }
}

/**
 * Writers also receive live edits, so an entry can depend on a later entry, or on an edit that is
 * never saved.
 */
export function randomHistory(seed: number, steps = 400): Uint8Array[] {
  const random = seeded(seed)
  const below: Below = (limit) => Math.floor(random() * limit)
  const writers = [0, 1, 2].map(() => newWriter(below(2 ** 32)))
  const log: Uint8Array[] = []
  for (let step = 0; step < steps; step++) {
    const writer = oneOf(below, writers)
    writer.edit(below)
    if (below(4) === 0 && writer.unsaved.length > 0)
      log.push(Y.mergeUpdates(writer.unsaved.splice(0)))
    if (below(8) === 0) {
      for (const entry of log.slice(writer.entriesRead)) Y.applyUpdate(writer.doc, entry, 'log')
      writer.entriesRead = log.length
    }
    if (seed % 2 === 1 && below(20) === 0)
      for (const live of oneOf(below, writers).unsaved) Y.applyUpdate(writer.doc, live, 'log')
  }
  return log
}
