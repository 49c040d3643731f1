// The hooks for a mail channel's history.
//
// The messages have the type that the application has declared for the channel `Name`, or else the
// type `Content`. `DeclaredMessage` chooses between the two.

import { useEffect } from 'react'
import {
  type ChannelName,
  type DeclaredMessage,
  loadCode,
  type NameArgument,
} from '../core/index.ts'
import type {
  HistoryMessage,
  MailHistory,
  MailHistoryOptions,
  SchemaInput,
} from '../mail-history/index.ts'
import { useClient } from './provider.ts'
import { useValue } from './use-events.ts'
import { useFeatureHandle, waitUntilReady } from './use-handle.ts'
import { useSelected } from './values.ts'

/**
 * Switches mail on, and opens a channel with its history while the component is mounted. It is
 * undefined until it is open, and a refusal is thrown. The component re-renders when a message is
 * added or changes its state. See `openMailHistory`, and `useConversation`.
 *
 * @example
 * const history = useMailHistory<string>('dm')
 * const greet = () => history?.send('Hi', { to: { userId: 'bob' } })
 */
export function useMailHistory<
  Content = unknown,
  Name extends ChannelName = never,
  Validator = unknown,
>(
  name: NameArgument<Name> | null | undefined,
  options?: MailHistoryOptions<DeclaredMessage<Name, Content>, Validator>,
):
  | MailHistory<
      DeclaredMessage<Name, Content>,
      SchemaInput<Validator, DeclaredMessage<Name, Content>>
    >
  | undefined {
  const waypost = useClient('useMailHistory')
  const open = async (signal: AbortSignal) => {
    const [{ openMail }, { openMailHistory }] = await Promise.all([
      loadCode(() => import('../mail/index.ts')),
      loadCode(() => import('../mail-history/index.ts')),
    ])

    openMail(waypost)
    await waitUntilReady(waypost, signal)
    return openMailHistory<Content, Name, Validator>(waypost, name as NameArgument<Name>, options)
  }

  const request = { parent: waypost, key: JSON.stringify(['history', name]), waypost, open }
  const history = useFeatureHandle(name === undefined || name === null ? undefined : request)
  useValue(history, 'change', ({ state, error, messages }) => [state, error, messages])

  return history
}

/** This is a constant, so that the hook returns the same object in each render. */
const NO_MESSAGES: never[] = []

/**
 * Returns the messages that were exchanged with one user, oldest first. They are marked as read
 * while the component is mounted and the page is visible. The list is empty while `history` or
 * `userId` is undefined.
 *
 * @example
 * const history = useMailHistory<string>('dm')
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
