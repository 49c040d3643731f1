// The public API, as applications see it. The files in api/ declare and document it.

export type { Priority } from '../../protocol/core/base/containers/priority-queue.ts'
export type { DeclaredPresence, Fields } from '../../protocol/core/base/declarations.ts'
export type { ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
export type { Channel, ChannelEvents, ChannelOptions, RoomChannel, Schema } from './api/channels.ts'
export type {
  BaseWaypost,
  ClientEvents,
  LoggedInBaseWaypost,
  LoggedInWaypost,
  ReadyBaseWaypost,
  ReadyWaypost,
  SignOutOptions,
  Status,
  Waypost,
} from './api/client.ts'
export type { ClientOptions, DebugOptions } from './api/client-options.ts'
export type {
  CallOptions,
  Closable,
  Handle,
  HandleEvents,
  HandleOptions,
  HandleState,
  ListenerOptions,
  On,
} from './api/handles.ts'
export type { Identities, IdentitySecret, PersistentIdentity } from './api/identities.ts'
export type { MailOptions, MailReceipt, MessageInfo, Receipt, SendOptions } from './api/messages.ts'
export type {
  Contact,
  Peer,
  PeerId,
  PeerState,
  PresenceEvents,
  PresenceScope,
  Reachability,
  RoomPeer,
  RoomSelf,
  To,
  Via,
} from './api/peers.ts'
export type {
  ReadyRoom,
  Room,
  RoomArguments,
  RoomEvents,
  RoomHost,
  RoomOptions,
} from './api/rooms.ts'
export type {
  ByteStream,
  FileOptions,
  FileResult,
  IncomingFile,
  RoomFileOptions,
  StreamOptions,
  Transfer,
} from './api/transfers.ts'
