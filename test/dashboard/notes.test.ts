// Tests where the playground's shared notes put an author's caret.

import { expect, it, vi } from 'vitest'
import * as Y from 'yjs'
import type { RoomDocument } from '../../client/features/documents/index.ts'
import { type AuthorPresence, Notes } from '../../dashboard/playground/device/notes.ts'

it("an author's own line begins with their whole name", () => {
  const doc = new Y.Doc()
  doc.getText('notes').insert(0, 'Adam brings: tea\nAda: a map\nThe end')
  const notes = new Notes(
    { doc, on() {} } as unknown as RoomDocument<AuthorPresence>,
    'Ada',
    () => {},
  )
  const moveCaret = vi.spyOn(notes, 'moveCaret').mockImplementation(() => {})

  notes.moveToOwnLine()
  expect(moveCaret).toHaveBeenCalledWith(notes.text.indexOf('\nThe end'))
})
