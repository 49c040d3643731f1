// `useMailHistory`, which imports the code for documents when it is first used.
//
// The messages have the type that the application has declared for the channel `Name`, or else the
// type `Content`. `DeclaredMessage` chooses between the two.

import type { ChannelName, DeclaredMessage, NameArgument, Waypost } from '../core/index.ts'
import type { MailHistory, MailHistoryOptions, SchemaInput } from '../documents/index.ts'
import type { HandleKind } from './handle-kind.ts'
import type { HandleStatus, Pending } from './types.ts'
import { loadDocuments } from './use-documents.ts'
import { useHandle } from './use-handle.ts'

/** The fields of a history that the hook returns beside its status. */
type HistoryDetails = Pick<MailHistory, 'messages' | 'unread'>

/** Tells `useHandle` how to open a history, when to render again, and what its status is. */
const historyKind: HandleKind<
  Waypost,
  string,
  MailHistoryOptions<unknown>,
  MailHistory,
  HistoryDetails
> = {
  async open(waypost, name, options) {
    const { openMailHistory } = await loadDocuments()
    return openMailHistory<unknown>(waypost, name, options)
  },
  watch: (history, onChange) => [history.on('change', onChange)],
  read: ({ state, error, messages, unread }) => ({ state, error, messages, unread }),
}

/**
 * Opens a mail channel with its history while the component is mounted, and re-renders when a
 * message is added or changes its state. See `openMailHistory`, and `useConversation`.
 *
 * @example
 * const [history, { unread }] = useMailHistory<string>(waypost, 'dm')
 * const greet = () => history?.send('Hi', { to: { userId: 'bob' } })
 */
export function useMailHistory<
  Content = unknown,
  Name extends ChannelName = never,
  Validator = unknown,
>(
  waypost: Pending<Waypost>,
  name: NameArgument<Name> | null | undefined,
  options?: MailHistoryOptions<DeclaredMessage<Name, Content>, Validator>,
): [
  (
    | MailHistory<
        DeclaredMessage<Name, Content>,
        SchemaInput<Validator, DeclaredMessage<Name, Content>>
      >
    | undefined
  ),
  HandleStatus & Partial<Pick<MailHistory<DeclaredMessage<Name, Content>>, 'messages' | 'unread'>>,
] {
  // `historyKind` serves all channels, so its messages are `unknown`. The cast restores their type.
  type Result = ReturnType<typeof useMailHistory<Content, Name, Validator>>
  return useHandle(historyKind, waypost, name, options) as Result
}
