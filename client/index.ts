// The package's main entry point, which exports the core API.

import type { Identities } from './core/api.ts'
import { loadCode } from './core/base/lazy-code.ts'

export { SERVER_USER_ID } from '../protocol/core/access/server-user.ts'
export type {
  Channels,
  Claims,
  Fields,
  Logins,
  Presence,
} from '../protocol/core/base/declarations.ts'
export {
  type ErrorCode,
  type ErrorReason,
  hasErrorCode,
  WaypostError,
} from '../protocol/core/base/errors.ts'
export { VERSION as version } from '../protocol/core/base/version.ts'
export type {
  BaseWaypost,
  ByteStream,
  Channel,
  ChannelOptions,
  ClientOptions,
  Contact,
  DebugOptions,
  FileOptions,
  FileResult,
  Handle,
  HandleEvents,
  HandleOptions,
  HandleState,
  Identities,
  IdentitySecret,
  IncomingFile,
  ListenerOptions,
  LoggedInWaypost,
  MailOptions,
  MailReceipt,
  MessageInfo,
  On,
  Peer,
  PeerId,
  PeerState,
  PersistentIdentity,
  PresenceEvents,
  PresenceScope,
  Priority,
  Reachability,
  ReadyRoom,
  ReadyWaypost,
  Receipt,
  Room,
  RoomChannel,
  RoomFileOptions,
  RoomHost,
  RoomOptions,
  RoomPeer,
  RoomSelf,
  SendOptions,
  SignOutOptions,
  Status,
  StreamOptions,
  To,
  Transfer,
  Via,
  Waypost,
} from './core/api.ts'
export { createClient } from './startup/with-rooms.ts'

const loadIdentities = () => loadCode(() => import('./core/identity/identities.ts'))
const openIdentities = async () => (await loadIdentities()).identitiesIn()

/**
 * The persistent identities on this device. An identity is created the first time its name is
 * passed to `createClient()`.
 *
 * @example
 * const names = (await identities.list()).map(({ name }) => name)
 */
export const identities: Identities = {
  list: async () => (await openIdentities()).list(),
  export: async (...args) => (await openIdentities()).export(...args),
  import: async (...args) => (await openIdentities()).import(...args),
  forget: async (name) => (await openIdentities()).forget(name),
}
