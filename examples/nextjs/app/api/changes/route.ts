// The edge calls this webhook after a room's document has changed.
import { updateIndex } from '@/lib/search.ts'
import { backend } from '@/lib/waypost.ts'

export const POST = backend.onDocumentChange(async ({ room, isDeleted }) => {
  updateIndex(room, isDeleted ? undefined : await backend.readDocument(room))
})
