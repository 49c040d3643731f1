// The interfaces between `LogSync` (log-sync.ts), which syncs a document with the edge, and its
// surroundings: the socket below it, and the *replica* that owns it and holds the Y.Doc.
//
// The edge stores a document as a *log* of encrypted entries. The *roster* is the document's signed
// list of members.

import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { AppendSchedule } from '../../protocol/documents/append-schedule.ts'
import type { LogEntry } from '../../protocol/documents/entry.ts'
import type { DocumentFrame } from '../../protocol/documents/frames.ts'
import type { ConnectionError } from '../../protocol/documents/sync-state.ts'
import type { Time } from '../core/internals.ts'
import type { Membership } from './membership.ts'
import type { StoredCopy } from './stored-copy.ts'

export interface SocketListener {
  /** Prepares for a connection attempt, and returns the first frame to send. */
  beginAttempt(): Uint8Array
  onFrame(frame: DocumentFrame): void
  /** Called when the connection is lost. After a refusal, the socket does not reconnect. */
  onLost(refusal?: ConnectionError): void
}

/** A socket to the log that reconnects automatically. */
export interface LogSocket {
  /** Why the socket is not connected, if known. */
  readonly cause?: unknown
  /** `responseBytes` is the size of the download with which the edge may answer. */
  send(frame: Uint8Array, responseBytes?: number): void
  close(): void
}

/** The services that syncing needs. The platform provides them, or the simulator does in tests. */
export interface SyncPorts {
  readonly suite: Suite
  readonly time: Time
  /** Returns the current date, which is used to expire invitations. */
  dateMs(): number
  connect(listener: SocketListener): LogSocket
  /** Called when one of the application's observers throws, or on an internal error. */
  onError(error: unknown): void
}

export interface LogSyncOptions extends SyncPorts {
  /** The version of the application's data model. */
  readonly schema: number
  readonly membership: Membership
  /** This device's copy of the log. */
  readonly storedCopy: StoredCopy
  /** Decides when our edits are appended to the log. */
  readonly appendSchedule: AppendSchedule
  /** Returns the content of the Y.Doc that is not in the log yet. */
  findUnloggedContent(): Uint8Array | undefined
  /** Applies updates from the log to the Y.Doc. */
  apply(updates: Uint8Array[]): void
  /** Receives the live frames: edits, presence, and other clients joining or leaving. */
  onLiveFrame(frame: DocumentFrame): void
  /** Called when the edge becomes unreachable or refuses this client. */
  onEdgeLost(): void
  /**
   * Called with true when roster entries that we got from peers turn out to be false, and with
   * false once we have read the edge's roster instead.
   */
  onConflictChange(hasConflict: boolean): void
  /** Called when the status may have changed. */
  onChange(): void
}

/** Builds the next entry of a change, or resolves to undefined if the roster has the change. */
export type BuildRosterEntry = () => Promise<LogEntry | undefined>

/** A membership change that the application is waiting for. */
export interface RosterTask {
  readonly build: BuildRosterEntry
  resolve(): void
  reject(error: unknown): void
}
