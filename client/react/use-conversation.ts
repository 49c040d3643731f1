// Shows one conversation of a mail history, and marks it as read while the user can see it.

import { useEffect } from 'react'
import type { HistoryMessage, MailHistory } from '../documents/index.ts'
import { useSelected } from './values.ts'

/** This is a constant, so that the hook returns the same object in each render. */
const NO_MESSAGES: never[] = []

/**
 * Returns the messages that were exchanged with one user, oldest first. They are marked as read
 * while the component is mounted and the page is visible. The list is empty while `history` or
 * `userId` is undefined.
 *
 * @example
 * const [history] = useMailHistory<string>(waypost, 'dm')
 * const lines = useConversation(history, 'bob').map(({ content }) => content)
 */
export function useConversation<Content>(
  history: Pick<MailHistory<Content>, 'conversation' | 'markRead' | 'on'> | undefined,
  userId: string | undefined,
): readonly HistoryMessage<Content>[] {
  const messages = useSelected(userId === undefined ? undefined : history, {
    watch: (source, onChange) => [source.on('change', onChange)],
    select: (source) => source.conversation(userId),
  })

  useEffect(() => {
    if (messages === undefined) {
      return
    }

    const markReadIfVisible = () => {
      if (!globalThis.document?.hidden) {
        history?.markRead(userId)
      }
    }

    markReadIfVisible()
    globalThis.document?.addEventListener('visibilitychange', markReadIfVisible)
    return () => globalThis.document?.removeEventListener('visibilitychange', markReadIfVisible)
  }, [history, userId, messages])

  return messages ?? NO_MESSAGES
}
