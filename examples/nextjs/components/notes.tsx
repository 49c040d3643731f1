// Binds BlockNote to a document. It needs only a Yjs fragment, and an awareness for its cursors.
import { withCollaboration } from '@blocknote/core/yjs'
import { BlockNoteView } from '@blocknote/mantine'
import { useCreateBlockNote } from '@blocknote/react'
import { getAwareness, type RoomDocument } from 'waypost/documents'
import { colorOf } from './avatar.tsx'
import '@blocknote/mantine/style.css'

interface Props {
  page: RoomDocument
  name: string
  theme: 'light' | 'dark'
}

export default function Notes({ page, name, theme }: Props) {
  const options = withCollaboration({
    collaboration: {
      fragment: page.doc.getXmlFragment('notes'),
      provider: { awareness: getAwareness(page) },
      user: { name, color: colorOf(name) },
    },
    domAttributes: { editor: { 'aria-label': 'Notes' } },
  })

  return <BlockNoteView editor={useCreateBlockNote(options, [page.doc])} theme={theme} />
}
