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
} from './api.ts'
export type {
  ChannelName,
  DeclaredMessage,
  DeclaredPresence,
  DeclaredReply,
  Fields,
  NameArgument,
} from '../../protocol/core/base/declarations.ts'

// A feature's host, and the types that it takes and returns.
export { enableFeature } from './client-handle.ts'
export { getFeatureHost } from './host/feature-registry.ts'
export type { FeatureHost } from './host/feature-host.ts'
export type { FeatureStatus } from './base/status-report.ts'
export type { Endpoint } from './base/endpoint.ts'
export type { WaypostStream } from './streams/stream.ts'

// Peers: streams to them, and the rooms in which to find them.
export { perPeer } from './host/feature-peers.ts'
export { openStream } from './host/open-stream.ts'
export { type Meeting, meet, type SelectiveMeeting } from './host/meet.ts'
export { type ApplicationRoom, getApplicationRoom, type RoomAccess } from './host/room-access.ts'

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
} from './identity/storage.ts'

// The edge, and the errors for its responses and for refused sockets.
export type { EdgeAccess } from './host/feature-host.ts'
export type { EdgeRequest } from './edge/edge-fetch.ts'
export type { FeatureSocket } from './edge/feature-socket.ts'
export { responseError } from '../../protocol/core/edge/error-response.ts'
export { refusalError } from '../../protocol/core/edge/refusal-error.ts'

// Clocks, timers, and running state machines.
export { type Alarm, nowMs, setAlarm, wallClockMs } from './base/clock.ts'
export { MachineRunner, oncePerMicrotask } from './base/machine-runner.ts'

// Helpers for building a public API that behaves like the core's.
export { openHandle, type Resource, shareResource } from './host/open-handle.ts'
export { OpenHandle, whenReady } from './base/handles.ts'
export { Listeners, logToConsole } from './base/listeners.ts'
export { checkChoice, checkDuration, checkOptions } from './base/options.ts'
export { within } from './base/within.ts'
export { loadCode } from './base/lazy-code.ts'
export { oncePer } from './base/once-per.ts'

// biome-ignore-end assist/source/organizeImports: see above
