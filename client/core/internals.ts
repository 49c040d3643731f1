// The inner workings of the core, for features that change how the client itself behaves, or that
// repeat one of its jobs over another transport. An ordinary feature needs only index.ts.

// biome-ignore-start assist/source/organizeImports: the exports are grouped by purpose

// The parts of a running client. Each of these functions takes the feature's host.
export { getAccount, getReplacement } from './host/account.ts'
export { getRooms, listRoomLinks } from './host/application-rooms.ts'
export { getEdges } from './host/edge-directory.ts'
export { type CircuitEnd, getLinks, getLinkTuning } from './host/link-control.ts'
export { getConnectivity } from './host/connectivity.ts'

// The extension points, through which the core calls features.
export { extendCore, getExtensions, hasFeature, watchSends } from './host/feature-registry.ts'
export {
  type LinkedMessage,
  type MessageRouter,
  missingFeatureError,
  type RoutedMessage,
  type RouterPort,
  type SpanOutcome,
  type SpanStart,
  type StreamShaper,
  type Tracer,
} from './extensions.ts'

// Reports to the edge, which work without a host.
export { type ReportSource, createReportSource } from './host/report-source.ts'
export type { RoomLink, RoomLinks } from './host/link-measurements.ts'

// Showing stored data before the client exists.
export { type EarlyStorage, ignoreStorageFailure, openEarlyStorage } from './host/early-storage.ts'
export { ClientHandle, delayClientUntil, getClientHandle } from './client-handle.ts'
export { mergePresence } from './base/presence.ts'
export { delayClose, getOpenHandle, reportedErrors, SharedResource } from './base/handles.ts'
export { keepTrying } from './base/keep-trying.ts'
export { getOpenRoom } from '../rooms/open-room.ts'
export { asLoadError, withDownloadTimeout } from './base/lazy-code.ts'

// Identities, and what the tabs of one identity share.
export type { Identity } from './identity/identity.ts'
export type { OpenIdentity } from './identity/open-identity.ts'
export { TabLock, withTabLock } from './identity/tab-lock.ts'
export { WriteBuffer } from './identity/write-buffer.ts'
export { signOutWithoutClient } from './host/account.ts'
export { openSuite } from './identity/open-suite.ts'
export { getSuiteOptions } from './identity/suite-options.ts'
export {
  type Changes,
  DEVICE_REMOVED_KEY,
  type Processes,
  type StorageEntry,
} from './identity/storage.ts'
export {
  isOnDevice,
  isServer,
  lockLostError,
  openTabChannel,
  requireSubtle,
} from './base/platform.ts'

// Clocks that keep running while the device sleeps, and changes of the network.
export { leaseClockMs, REAL_TIME, TIMER_MAX_MS, type Time, watchClock } from './base/clock.ts'
export { setLeaseAlarm } from './base/lease-alarm.ts'
export { setProgressDeadline } from './base/within.ts'
export { watchNetwork } from './base/platform.ts'

// Carrying the application's messages over another transport.
export { Channels } from './channels/channels.ts'
export { NO_ROOM, runSchema, type SchemaResult } from './channels/messages.ts'
export { distinctRecipients, sendToEach } from './channels/recipients.ts'
export { compress, decompress } from './base/deflate.ts'
export { refuseUnknown } from './base/options.ts'
export { belongsTo, describeRecipient, parseRecipient, toContact } from './base/endpoint.ts'
export { sendAbortedError } from './link/send-options.ts'
export type { Handling } from './link/handling.ts'

// The details of talking to an edge.
export { loadRequestCode } from './edge/edge.ts'
export type { EdgeClock } from './edge/edge-clock.ts'
export { parseEdgeError } from '../../protocol/core/edge/error-response.ts'
export { checkNetwork, parseEdgeUrl } from './base/options.ts'
export { noAnswerError } from './edge/edge-client.ts'
export { normalizeEdgeUrl } from './edge/discovered-edges.ts'
export { solve, solveChallenge } from './edge/proof-of-work.ts'

// Direct connections other than the core's own, such as TCP in Node and calls.
export {
  type Connector,
  DATA_CHANNELS,
  type DirectPath,
  type DirectPathHost,
  type NegotiationObserver,
  type ObservedNegotiation,
} from './webrtc/direct-path.ts'
export { gather, timeTurnServer } from './webrtc/ice-probes.ts'
export type { IceServers } from './webrtc/ice-servers.ts'
export { type NatObservation, observeNat } from './webrtc/node-stun.ts'

// biome-ignore-end assist/source/organizeImports: see above
