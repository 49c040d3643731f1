// `useChannel`, which returns a channel of a room or of the client.
//
// An application can declare the message and reply types of its channels once, by name. `Name` is
// then inferred from the `name` argument, and `DeclaredMessage` and `DeclaredReply` look the types
// up. Otherwise they fall back to the type arguments `Message` and `Reply`. TypeScript infers
// nothing once a caller passes a type argument, so `Name` defaults to `never`, for "no lookup".

import type {
  ChannelName,
  DeclaredMessage,
  DeclaredPresence,
  DeclaredReply,
  NameArgument,
} from '../core/index.ts'
import type { Channel, ChannelOptions, Peer, Room, RoomChannel, Waypost } from '../index.ts'
import type { HookError, Pending } from './types.ts'
import { useResolved } from './values.ts'

/**
 * Returns a channel of a room, or one of the client's own channels, which carry mail. Use
 * `useListener` to receive its messages.
 *
 * @example
 * const [mail] = useChannel(waypost, 'mail')
 * useListener(mail, 'message', (text, { from }) => console.log(from.userId, text))
 */
export function useChannel<Message = unknown, Reply = unknown, Name extends ChannelName = never>(
  owner: Pending<Waypost>,
  name: NameArgument<Name> | null | undefined,
  options?: ChannelOptions<DeclaredMessage<Name, Message>>,
): [
  Channel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>> | undefined,
  { readonly error: HookError | undefined },
]

export function useChannel<
  Message = unknown,
  Reply = unknown,
  Presence extends object = DeclaredPresence,
  Name extends ChannelName = never,
>(
  owner: Room<Presence> | undefined,
  name: NameArgument<Name> | null | undefined,
  options?: ChannelOptions<DeclaredMessage<Name, Message>>,
): [
  (
    | RoomChannel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>, Peer<Presence>>
    | undefined
  ),
  { readonly error: HookError | undefined },
]

export function useChannel(
  pending: Pending<{ channel(name: string, options?: object): unknown }>,
  name: string | null | undefined,
  options?: object,
) {
  const [owner, error] = useResolved(pending)
  if (name === undefined || name === null) {
    return [undefined, { error }]
  }

  try {
    return [owner?.channel(name, options), { error }]
  } catch (invalidArgument) {
    // Hooks report errors in their result, because throwing would break the render.
    return [undefined, { error: invalidArgument }]
  }
}
