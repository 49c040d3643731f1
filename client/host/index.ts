// What features import from the core. README.md beside this file shows how to write a feature. The
// few features that change how the client itself works also import internals.ts.

// biome-ignore-start assist/source/organizeImports: the exports are grouped by purpose

// The types of the public API that features use.
export type {
  CallOptions,
  Channel,
  ChannelEvents,
  ChannelOptions,
  Closable,
  ClientOptions,
  Contact,
  Handle,
  HandleEvents,
  IdentitySecret,
  HandleOptions,
  HandleState,
  ListenerOptions,
  On,
  Peer,
  PeerId,
  PresenceEvents,
  PresenceScope,
  ReadyRoom,
  ReadyWaypost,
  Receipt,
  Room,
  RoomArguments,
  RoomPeer,
  RoomSelf,
  Schema,
  SendOptions,
  To,
  Transfer,
  Via,
  Waypost,
} from '../core/api.ts'
export type {
  ChannelName,
  DeclaredMessage,
  DeclaredPresence,
  DeclaredReply,
  Fields,
  NameArgument,
} from '../../protocol/core/base/declarations.ts'

// A feature's host, and the types that it takes and returns.
export { enableFeature } from '../runtime/client-handle.ts'
export { getFeatureHost } from './feature-registry.ts'
export type { FeatureHost } from './feature-host.ts'
export type { FeatureStatus } from '../core/base/status-report.ts'
export type { Endpoint } from '../core/base/endpoint.ts'
export type { WaypostStream } from '../core/streams/stream.ts'

// Peers: streams to them, and the rooms in which to find them.
export { perPeer } from './feature-peers.ts'
export { openStream } from './open-stream.ts'
export { type Meeting, meet, type SelectiveMeeting } from './meet.ts'
export { type ApplicationRoom, getApplicationRoom, type RoomAccess } from './room-access.ts'

// Storage.
export {
  BOOKKEEPING_MARK,
  DETACHED_FILE_MARK,
  documentIdInKey,
  MAIL_HISTORIES_FOLDER,
  OUTGOING_MAIL_FOLDER,
  QUEUED_FILES_FOLDER,
  UNSENT_EDITS_FOLDER,
  type Storage,
  storageBelow,
  withLock,
} from '../core/identity/storage.ts'

// The edge, and the errors for its responses and for refused sockets.
export type { EdgeAccess } from './feature-host.ts'
export type { EdgeRequest } from '../core/edge/edge-fetch.ts'
export type { FeatureSocket } from '../core/edge/feature-socket.ts'
export { responseError } from '../../protocol/core/edge/error-response.ts'
export { refusalError } from '../../protocol/core/edge/refusal-error.ts'

// Clocks, timers, and running state machines.
export { type Alarm, nowMs, setAlarm, wallClockMs } from '../core/base/clock.ts'
export { MachineRunner, oncePerMicrotask } from '../core/base/machine-runner.ts'

// Helpers for building a public API that behaves like the core's.
export { openHandle, type Resource, shareResource } from './open-handle.ts'
export { OpenHandle, whenReady } from '../core/base/handles.ts'
export { Listeners, logToConsole } from '../core/base/listeners.ts'
export { checkChoice, checkDuration, checkOptions } from '../core/base/options.ts'
export { within } from '../core/base/within.ts'
export { loadCode } from '../core/base/lazy-code.ts'
export { oncePer } from '../core/base/once-per.ts'

// biome-ignore-end assist/source/organizeImports: see above
