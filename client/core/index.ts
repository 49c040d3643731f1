// The only file of the core that features may import. README.md beside this file shows how to write
// a feature.
//
// `hostOf` and `accessOf` give access to a running client. Everything else here is a type, or a
// helper that needs no client.

// biome-ignore-start assist/source/organizeImports: the exports are grouped by purpose

// A feature's access to the client, and to a room of the application.
export type { FeatureHost, LinkControl, RoomLink } from './host/feature-host.ts'
export { hostOf, perPeer } from './host/feature-registry.ts'
export { type Meeting, meet } from './host/meeting.ts'
export { openStream } from './host/open-stream.ts'
export { type ReportSource, reportSource } from './host/report-source.ts'
export { accessOf, type ApplicationRoom } from './host/room-access.ts'
export { type EarlyStorage, openEarlyStorage, runBeforeClient } from './host/early-storage.ts'

// Types that the host takes and returns.
export type { Endpoint, FeatureStatus, WaypostStream } from './base/types.ts'
export type { EdgeClock } from './edge/edge-clock.ts'
export type { EdgeRequest } from './edge/edge-fetch.ts'
export type { FeatureSocket, FeatureSocketOptions } from './edge/feature-socket.ts'
export type {
  LinkedMessage,
  MessageRouter,
  RoutedMessage,
  RouterPort,
  SpanOutcome,
  SpanStart,
  StreamShaper,
  Tracer,
} from './extensions.ts'
export type { EdgeAccess } from './host/edge-directory.ts'
export type { Identity, OpenIdentity } from './identity/identity.ts'
export {
  type Entry,
  type Changes,
  type Processes,
  type Storage,
  storageBelow,
  withLock,
} from './identity/storage.ts'
export { type Handling, UNACKNOWLEDGED } from './link/peer-link.ts'

// Clocks, timers, and running state machines.
export {
  type Alarm,
  leaseClockMs,
  nowMs,
  REAL_TIME,
  setAlarm,
  TIMER_MAX_MS,
  type Time,
  wallClockMs,
  watchClock,
} from './base/clock.ts'
export { setLeaseAlarm } from './base/lease-alarm.ts'
export { MachineRunner, oncePerMicrotask } from './base/machine-runner.ts'
export { watchNetwork } from './base/page-events.ts'

// Helpers for building a public API that behaves like the core's.
export type {
  CallOptions,
  Channel,
  ChannelEvents,
  ChannelOptions,
  Closable,
  ConnectOptions,
  Contact,
  Feature,
  Handle,
  HandleEvents,
  IdentitySecret,
  JoinArguments,
  MailReceipt,
  MediaBlockedReason,
  On,
  PeerId,
  Receipt,
  Room,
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
export { OpenHandle, Shared } from './base/handles.ts'
export { openHandle, type Resource } from './host/open-handle.ts'
export { compress, decompress } from './base/deflate.ts'
export { awaitCode, loadCode } from './base/lazy-code.ts'
export { missingFeatureError } from './base/missing-feature.ts'
export { Listeners } from './base/listeners.ts'
export { oncePer } from './base/once-per.ts'
export { checkChoice, checkDuration, checkOptions, refuseUnknown } from './base/options.ts'
export { isServer, lockLostError, openTabChannel, subtleFor } from './base/platform.ts'
export { addressOf, belongsTo, contactOf } from './base/types.ts'
export { within } from './base/within.ts'
export { Channels } from './channels/channels.ts'

// Cryptography, proof of work, and the URLs and error responses of edges.
export { edgeErrorOf, edgeUrl, readEdgeError, responseError } from './edge/edge-info.ts'
export { refusalError } from './edge/socket-error.ts'
export { solve, solveChallenge } from './edge/proof-of-work.ts'
export { openSuite } from './identity/identity.ts'

// Direct connections other than the core's own, such as TCP in Node and calls.
export { HandshakeLimit } from './link/handshake-tasks.ts'
export {
  type Connector,
  DATA_CHANNELS,
  type DirectPath,
  type DirectPathListener,
} from './webrtc/direct-path.ts'
export { withCurrentRole, withLowHostPriority } from './webrtc/ice-restarts.ts'
export type { IceServers } from './webrtc/ice-servers.ts'
export { type NatObservation, observeNat } from './webrtc/node-stun.ts'

// biome-ignore-end assist/source/organizeImports: see above
