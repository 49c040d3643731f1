// `useChannel`, which returns a channel of a room or of the client.
//
// The types of a channel's messages and replies come from one of two places:
//
// - `useChannel(room, 'chat')` infers `Name` as 'chat'. `DeclaredMessage` and `DeclaredReply` then
//   look up the types that the application has declared for that name.
// - `useChannel<string, number>(room, 'chat')` gives them as `Message` and `Reply`. `Name` then
//   keeps its default, `never`, for which nothing is looked up.

import type {
  ChannelName,
  DeclaredMessage,
  DeclaredPresence,
  DeclaredReply,
  NameArgument,
} from '../core/index.ts'
import type { Channel, ChannelOptions, Room, RoomChannel, RoomPeer, Waypost } from '../index.ts'
import type { HookError, Pending } from './types.ts'
import { useResolved } from './values.ts'

type ChannelResult<Opened> = [Opened | undefined, { readonly error: HookError | undefined }]

/**
 * Returns one of the client's own channels, which carry mail. Use `useListener` to receive its
 * messages.
 *
 * @example
 * const [mail] = useChannel(waypost, 'mail')
 * useListener(mail, 'message', (text, { from }) => console.log(from.userId, text))
 */
export function useChannel<Message = unknown, Reply = unknown, Name extends ChannelName = never>(
  owner: Pending<Waypost>,
  name: NameArgument<Name> | null | undefined,
  options?: ChannelOptions<DeclaredMessage<Name, Message>>,
): ChannelResult<Channel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>>>

/** Returns a channel of a room. Use `useListener` to receive its messages. */
export function useChannel<
  Message = unknown,
  Reply = unknown,
  Presence extends object = DeclaredPresence,
  Name extends ChannelName = never,
>(
  owner: Room<Presence> | undefined,
  name: NameArgument<Name> | null | undefined,
  options?: ChannelOptions<DeclaredMessage<Name, Message>>,
): ChannelResult<
  RoomChannel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>, RoomPeer<Presence>>
>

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
