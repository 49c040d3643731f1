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

/**
 * Returns a channel of a room. Use `useListener` to receive its messages.
 *
 * @example
 * const chat = useChannel(room, 'chat')
 * useListener(chat, 'message', (text, { from }) => console.log(from.id, text))
 */
export function useChannel<
  Message = unknown,
  Reply = unknown,
  Presence extends object = DeclaredPresence,
  Name extends ChannelName = never,
>(
  owner: Room<Presence>,
  name: NameArgument<Name>,
  options?: ChannelOptions<DeclaredMessage<Name, Message>>,
): RoomChannel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>, RoomPeer<Presence>>
/**
 * Returns one of the client's own channels. Pass `openMail(waypost)` to reach offline peers too.
 */
export function useChannel<Message = unknown, Reply = unknown, Name extends ChannelName = never>(
  owner: Pick<Waypost, 'channel'>,
  name: NameArgument<Name>,
  options?: ChannelOptions<DeclaredMessage<Name, Message>>,
): Channel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>>
export function useChannel(
  owner: { channel(name: string, options?: object): unknown },
  name: string,
  options?: object,
): unknown {
  return owner.channel(name, options)
}
