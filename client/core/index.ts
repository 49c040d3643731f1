// The only file of the core that features may import. README.md beside this file shows how to write a feature.
//
// `hostOf` and `accessOf` lead to a running client. Everything else here is a stateless helper or a type.

// The public API's types, which features use in their own APIs.
export type {
  CallOptions,
  ChannelEvents,
  ChannelOptions,
  Closable,
  ConnectOptions,
  Contact,
  MailReceipt,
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
// Clocks, timers, and running state machines.
export {
  type Alarm,
  leaseClockMs,
  nowMs,
  REAL_TIME,
  setAlarm,
  setLeaseAlarm,
  type Time,
  wallClockMs,
  watchClock,
} from './base/clock.ts'
// Building a public API that behaves like the core's.
export { loadFailed } from './base/lazy-code.ts'
export { Listeners } from './base/listeners.ts'
export { MachineRunner, oncePerMicrotask } from './base/machine-runner.ts'
export { checkChoice, checkDuration, checkOptions, refuseUnknown } from './base/options.ts'
export { watchNetwork } from './base/page-events.ts'
// Making direct connections of another kind than the core's data channels.
export { bothEnds } from './base/path.ts'
export { contactOf, type Endpoint, type FeatureStatus, type WaypostStream } from './base/types.ts'
export { within } from './base/within.ts'
export { Channels } from './channels/channels.ts'
export { whenHandled } from './channels/messages.ts'
// Talking to an edge.
export type { EdgeClock } from './edge/edge-clock.ts'
export type { EdgeRequest } from './edge/edge-fetch.ts'
export { edgeUrl } from './edge/edge-info.ts'
export type { EdgeSocket } from './edge/edge-socket.ts'
export { solve, solveChallenge } from './edge/proof-of-work.ts'
export { roomErrorOf } from './edge/socket-error.ts'
export { SocketRunner } from './edge/socket-runner.ts'
export type {
  AwayHandler,
  MessageLink,
  MessageOutlet,
  OutgoingMessage,
  ReceivedMessage,
} from './host/away-handler.ts'
// A feature's access to the client.
export type { EdgeAccess, EdgeDirectory } from './host/edge-directory.ts'
export { excludeFromRoom } from './host/excluded-members.ts'
export type { FeatureHost, HiddenRoom, LinkControl, RoomLink, StreamShaper } from './host/feature-host.ts'
export { hostOf, perPeer } from './host/feature-registry.ts'
export type { MediaRoom, RoomOf } from './host/media-handler.ts'
export { accessOf, type RoomAccess } from './host/room-access.ts'
export { openSuite } from './identity/identity.ts'
export { type Entry, type Storage, storageBelow } from './identity/storage.ts'
export { HandshakeLimit } from './link/handshake-tasks.ts'
export type { SelectiveRoom } from './room/selective-room.ts'
export {
  type Connector,
  DATA_CHANNELS,
  type DirectPath,
  type DirectPathListener,
} from './webrtc/direct-path.ts'
export { withCurrentRole } from './webrtc/dtls-role.ts'
export type { IceServers } from './webrtc/ice-servers.ts'
