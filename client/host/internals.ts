// The inner workings of the core, for features that change how the client itself behaves, or that
// repeat one of its jobs over another transport. An ordinary feature needs only index.ts.

// biome-ignore-start assist/source/organizeImports: the exports are grouped by purpose

// The parts of a running client. Each of these functions takes the feature's host.
export { getAccount, getReplacement } from './account.ts'
export { getRooms, listRoomLinks } from './application-rooms.ts'
export { getEdges } from './edge-directory.ts'
export { type CircuitEnd, getLinks, getLinkTuning } from './link-control.ts'
export { getConnectivity } from './connectivity.ts'

// The extension points, through which the core calls features.
export { extendCore, getExtensions, hasFeature, watchSends } from './feature-registry.ts'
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
} from '../core/extensions.ts'

// Reports to the edge, which work without a host.
export { type ReportSource, createReportSource } from './report-source.ts'
export type { RoomLink, RoomLinks } from './link-measurements.ts'

// Showing stored data before the client exists.
export { type EarlyStorage, ignoreStorageFailure, openEarlyStorage } from './early-storage.ts'
export { ClientHandle, delayClientUntil, getClientHandle } from '../runtime/client-handle.ts'
export { mergePresence } from '../core/base/presence.ts'
export { delayClose, getOpenHandle, reportedErrors, SharedResource } from '../core/base/handles.ts'
export { keepTrying } from '../core/base/keep-trying.ts'
export { getOpenRoom } from '../rooms/open-room.ts'
export { asLoadError, withDownloadTimeout } from '../core/base/lazy-code.ts'

// Identities, and what the tabs of one identity share.
export type { Identity } from '../core/identity/identity.ts'
export type { OpenIdentity } from '../core/identity/open-identity.ts'
export { TabLock, withTabLock } from '../core/identity/tab-lock.ts'
export { WriteBuffer } from '../core/identity/write-buffer.ts'
export { signOutWithoutClient } from './account.ts'
export { openSuite } from '../core/identity/open-suite.ts'
export { getSuiteOptions } from '../core/identity/suite-options.ts'
export {
  type Changes,
  DEVICE_REMOVED_KEY,
  type Processes,
  type StorageEntry,
} from '../core/identity/storage.ts'
export {
  isOnDevice,
  isServer,
  lockLostError,
  openTabChannel,
  requireSubtle,
} from '../core/base/platform.ts'

// Clocks that keep running while the device sleeps, and changes of the network.
export { leaseClockMs, REAL_TIME, TIMER_MAX_MS, type Time, watchClock } from '../core/base/clock.ts'
export { setLeaseAlarm } from '../core/base/lease-alarm.ts'
export { setProgressDeadline } from '../core/base/within.ts'
export { watchNetwork } from '../core/base/platform.ts'

// Carrying the application's messages over another transport.
export { Channels } from '../core/channels/channels.ts'
export { NO_ROOM, runSchema, type SchemaResult } from '../core/channels/messages.ts'
export { distinctRecipients, sendToEach } from '../core/channels/recipients.ts'
export { compress, decompress } from '../core/base/deflate.ts'
export { refuseUnknown } from '../core/base/options.ts'
export { belongsTo, describeRecipient, parseRecipient, toContact } from '../core/base/endpoint.ts'
export { sendAbortedError } from '../core/link/send-options.ts'
export type { Handling } from '../core/link/handling.ts'

// The details of talking to an edge.
export { loadRequestCode } from '../core/edge/edge.ts'
export type { EdgeClock } from '../core/edge/edge-clock.ts'
export { parseEdgeError } from '../../protocol/core/edge/error-response.ts'
export { checkNetwork, parseEdgeUrl } from '../core/base/options.ts'
export { noAnswerError } from '../core/edge/edge-client.ts'
export { normalizeEdgeUrl } from '../core/edge/discovered-edges.ts'
export { solve, solveChallenge } from '../core/edge/proof-of-work.ts'

// Direct connections other than the core's own, such as TCP in Node and calls.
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

// biome-ignore-end assist/source/organizeImports: see above
