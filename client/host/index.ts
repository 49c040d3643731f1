// Everything that features may import from the rest of the client. README.md beside this file shows
// how to write a feature. This file only re-exports, so a page loads just the names that it uses.

// biome-ignore-start assist/source/organizeImports: the exports are grouped by purpose

// The types of the public API.
export type {
  BaseWaypost,
  CallOptions,
  Channel,
  ChannelEvents,
  ChannelOptions,
  ClientOptions,
  Closable,
  Contact,
  Handle,
  HandleEvents,
  HandleOptions,
  IdentitySecret,
  ListenerOptions,
  On,
  Peer,
  PeerId,
  PresenceEvents,
  PresenceScope,
  ReadyRoom,
  ReadyBaseWaypost,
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

// A feature's host, and the client before it has one.
export type { EdgeAccess, FeatureHost } from './feature-host.ts'
export { extendCore, getExtensions, getFeatureHost } from './feature-registry.ts'
export type { FeatureStatus } from '../core/base/status-report.ts'
export {
  Client,
  delayClientUntil,
  enableFeature,
  getClientEarly,
} from '../runtime/client.ts'

// Handles, events and argument checks, for an API that behaves like the core's.
export { type FeatureHandle, type Resource, shareResource } from './share-resource.ts'
export {
  delayClose,
  getOpenHandle,
  OpenHandle,
  reportedErrors,
  SharedResource,
  whenReady,
} from '../core/base/handles.ts'
export { Listeners, logToConsole } from '../core/base/listeners.ts'
export {
  checkChoice,
  checkDuration,
  checkNetwork,
  checkOptions,
  parseEdgeUrl,
  refuseUnknown,
} from '../core/base/options.ts'
export { setProgressDeadline, within } from '../core/base/within.ts'
export { keepTrying } from '../core/base/keep-trying.ts'
export { waitOutRateLimit } from '../core/base/rate-limit.ts'
export { asLoadError, loadCode, withDownloadTimeout } from '../core/base/lazy-code.ts'
export { oncePer } from '../core/base/once-per.ts'

// Peers, streams to them, and the rooms in which to find them.
export {
  belongsTo,
  describeRecipient,
  type Endpoint,
  parseRecipient,
  toContact,
} from '../core/base/endpoint.ts'
export { perPeer } from './feature-peers.ts'
export { openStream } from './open-stream.ts'
export type { WaypostStream } from '../core/streams/stream.ts'
export { meet, type Meeting, type SelectiveMeeting } from './meet.ts'
export { type RoomHandleAccess, getRoomAccess, type RoomAccess } from './room-access.ts'
export { getRooms, listRoomLinks } from './application-rooms.ts'
export { getAppRoom } from '../rooms/room-handles.ts'
export { mergePresence } from '../core/base/presence.ts'

// Clocks, timers, state machines and the platform.
export {
  type Alarm,
  leaseClockMs,
  nowMs,
  setAlarm,
  type Time,
  TIMER_MAX_MS,
  wallClockMs,
  watchClock,
} from '../core/base/clock.ts'
export { setLeaseAlarm } from '../core/base/lease-alarm.ts'
export { MachineRunner, oncePerMicrotask } from '../core/base/machine-runner.ts'
export { nextTurn } from '../core/base/next-turn.ts'
export {
  isOnDevice,
  isServer,
  lockLostError,
  openTabChannel,
  requireSubtle,
  watchNetwork,
} from '../core/base/platform.ts'
export { holdBackgroundSockets, startAfterVisible } from './socket-order.ts'

// Storage, and what the tabs of one identity share.
export {
  BOOKKEEPING_MARK,
  type Changes,
  DETACHED_FILE_MARK,
  DEVICE_REMOVED_KEY,
  documentIdInKey,
  OUTGOING_MAIL_FOLDER,
  type Processes,
  QUEUED_FILES_FOLDER,
  type Storage,
  storageBelow,
  type StorageEntry,
  UNSENT_EDITS_FOLDER,
  UNSENT_POSTS_FOLDER,
  withLock,
} from '../core/identity/storage.ts'
export { TabLock } from '../core/identity/tab-lock.ts'
export { WriteBuffer } from '../core/identity/write-buffer.ts'
export { type EarlyStorage, ignoreStorageFailure, openEarlyStorage } from './early-storage.ts'

// Requests and sockets to edges.
export { getEdges } from './edge-directory.ts'
export type { EdgeRequest } from '../core/edge/edge-fetch.ts'
export type { FeatureSocket } from '../core/edge/feature-socket.ts'
export type { EdgeClock } from '../core/edge/edge-clock.ts'
export { noAnswerError } from '../core/edge/edge-client.ts'
export { normalizeEdgeUrl } from '../core/edge/discovered-edges.ts'
export { solve, solveChallenge } from '../core/edge/proof-of-work.ts'

// ---- for features that change how the client itself works ---------------------------------------

// The extension points, through which the core calls features.
export { type RouterPort, createRouterPort } from './router-port.ts'
export type {
  LinkedMessage,
  MessageRouter,
  RoutedMessage,
  SpanOutcome,
  SpanStart,
  Tracer,
} from '../core/extensions.ts'

// The client's user, identity and algorithms.
export { getAccount, signOutWithoutClient, getReplacement } from './account.ts'
export type { Identity } from '../core/identity/identity.ts'
export type { OpenIdentity } from '../core/identity/open-identity.ts'
export { openSuite } from '../core/identity/open-suite.ts'
export { getSuiteOptions } from '../core/identity/suite-options.ts'

// Carrying the application's messages over another transport.
export { Channels } from '../core/channels/channels.ts'
export { NO_ROOM, runSchema, type SchemaResult } from '../core/channels/messages.ts'
export { distinctRecipients } from '../core/channels/recipients.ts'
export { compress, decompress } from '../core/base/deflate.ts'
export { sendAbortedError, type StreamShaper } from '../core/link/send-options.ts'
export type { Handling } from '../core/link/handling.ts'

// Links, and direct connections other than the core's own, such as TCP in Node and calls.
export { type CircuitEnd, getLinks, getLinkTuning } from './link-control.ts'
export { getConnectivity } from './connectivity.ts'
export {
  type Connector,
  DATA_CHANNELS,
  type DirectPath,
  type DirectPathHost,
  type NegotiationObserver,
  type ObservedNegotiation,
} from '../core/webrtc/direct-path.ts'
export { gather, timeTurnServer } from '../core/webrtc/ice-probes.ts'
export type { IceServers } from '../core/webrtc/ice-servers.ts'
export { type NatObservation, observeNat } from '../core/webrtc/node-stun.ts'

// Reports to the edge, which work without a host.
export { createReportSource, type ReportSource } from './report-source.ts'
export type { RoomLink, RoomLinks } from './link-measurements.ts'

// biome-ignore-end assist/source/organizeImports: see above
