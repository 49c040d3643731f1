// `waypost/experimental/react`: the hooks for agreements and mail histories.

'use client'

import { useContext, useEffect } from 'react'
import type {
  ChannelName,
  DeclaredMessage,
  NameArgument,
} from '../../../protocol/core/base/declarations.ts'
import { ClientContext, useClient } from '../../features/react/provider.ts'
import { useFeatureHandle, waitUntilReady } from '../../features/react/use-handle.ts'
import { useLatest, useSelected, useValue } from '../../features/react/values.ts'
import { loadCode } from '../../host/index.ts'
import type { Agreement, AgreementOptions, openAgreement } from '../agreement/index.ts'
import type {
  HistoryMessage,
  MailHistory,
  MailHistoryOptions,
  SchemaInput,
} from '../mail-history/index.ts'

// ---- agreements ---------------------------------------------------------------------------------

/**
 * Opens the agreement of a room, or with a client that of the network, while the component is
 * mounted. It is undefined until its code has loaded, and a refusal shows in its `error`. The
 * component re-renders when its state or members change. Read its decisions with `useValue`.
 *
 * @example
 * const agreement = useAgreement<string>(room)
 * const owner = useValue(agreement, 'decision', (agreement) => agreement.get('owner')?.value)
 */
export function useAgreement<Value = unknown>(
  scope: Parameters<typeof openAgreement>[0] | undefined,
  options: AgreementOptions<Value> = {},
): Agreement<Value> | undefined {
  const waypost = useContext(ClientContext)
  const { approve } = options
  const latestApprove = useLatest(approve)

  const request = scope && {
    parent: scope,
    key: 'agreement',
    isExclusive: true, // Each component has its own say through `approve`.
    waypost,
    async open(signal: AbortSignal) {
      const code = await loadCode(() => import('../agreement/index.ts'))
      signal.throwIfAborted()

      const callLatest: typeof approve = (...args) =>
        (latestApprove.current ?? approve)?.(...args) ?? false
      return code.openAgreement(scope, { ...options, ...(approve && { approve: callLatest }) })
    },
  }

  const agreement = useFeatureHandle(request)
  useValue(agreement, 'decision', ({ members, canVote }) => [members, canVote])

  return agreement
}

// ---- mail histories -----------------------------------------------------------------------------

// The messages have the type that the application has declared for the channel `Name`, or else the
// type `Content`. `DeclaredMessage` chooses between the two.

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
      loadCode(() => import('../../mail/index.ts')),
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
