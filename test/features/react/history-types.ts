// Checks the types of a mail history whose schema transforms its input. `npm run typecheck`
// compiles this file, and nothing runs it.

import { expectTypeOf } from 'vitest'
import { openMailHistory } from '../../../client/experimental/mail-history/index.ts'
import { useConversation, useMailHistory } from '../../../client/experimental/react-hooks/index.ts'
import type { Waypost } from '../../../client/index.ts'

type Note = { text: string; sentAt: Date }
type RawNote = { text?: string; sentAt: string }

declare const schema: {
  '~standard': { validate(value: unknown): unknown; types?: { input: RawNote; output: Note } }
}

export async function openNotes(waypost: Waypost): Promise<void> {
  const history = await openMailHistory(waypost, 'notes', { schema })
  expectTypeOf(history.send).parameter(0).toEqualTypeOf<RawNote>()
  expectTypeOf(history.messages[0]?.content).toEqualTypeOf<Note | undefined>()
}

export function useNotes(): void {
  const history = useMailHistory('notes', { schema })
  void history?.send({ sentAt: '2030-01-01' }, { to: { userId: 'bob' } })
  expectTypeOf(useConversation(history, 'bob')[0]?.content).toEqualTypeOf<Note | undefined>()

  const annotated = useMailHistory<Note>('notes', { schema })
  expectTypeOf(annotated?.messages[0]?.content).toEqualTypeOf<Note | undefined>()
}
