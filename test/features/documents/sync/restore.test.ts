// Tests the edit that restores an earlier version of a document.

import { expect, it } from 'vitest'
import * as Y from 'yjs'
import { restoringUpdate } from '../../../../client/features/documents/yjs.ts'

function copy(source: Y.Doc): Y.Doc {
  const doc = new Y.Doc()
  Y.applyUpdate(doc, Y.encodeStateAsUpdate(source))
  return doc
}

const content = (doc: Y.Doc) => ({
  text: doc.getText('text').toDelta(),
  map: doc.getMap('map').toJSON(),
  xml: doc.getXmlFragment('xml').toString(),
  spam: doc.getArray('spam').toJSON(),
})

it.each(['edited', 'left out'])('restores nested and formatted content that was %s', (damage) => {
  const good = new Y.Doc()
  good.getText('text').insert(0, 'plain and bold')
  good.getText('text').format(10, 4, { bold: true })
  good.getMap('map').set('list', Y.Array.from([1, new Y.Map([['done', true]])]))
  const heading = new Y.XmlElement('h1')
  heading.setAttribute('id', 'top')
  heading.insert(0, [new Y.XmlText('Title')])
  good.getXmlFragment('xml').insert(0, [heading])
  const expected = content(good)

  const damaged = damage === 'edited' ? copy(good) : new Y.Doc()
  damaged.getText('text').insert(0, 'spam', { italic: true })
  damaged.getMap('map').set('list', 'spam')
  damaged.getXmlFragment('xml').delete(0, damaged.getXmlFragment('xml').length)
  damaged.getArray('spam').push([1])

  Y.applyUpdate(damaged, restoringUpdate(damaged, copy(good)))
  Y.applyUpdate(good, Y.encodeStateAsUpdate(damaged))

  expect(content(damaged)).toEqual(expected)
  expect(content(good)).toEqual(expected)
})

it('passes on the error that keeps it from building the edit', () => {
  const earlier = new Y.Doc()
  earlier.getText().insert(0, 'plan')
  const { content } = earlier.getText()._start as Y.Item
  content.copy = () => {
    throw new Error('a bug')
  }

  expect(() => restoringUpdate(new Y.Doc(), earlier)).toThrow('a bug')
})
