// What the machine of an open document (sync-machine.ts) reads, receives and returns.

import type { WaypostError } from '../../core/base/errors.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import type { DocumentAcl } from './acl.ts'
import type { WaitingEdit } from './append-schedule.ts'
import type { MemberKeys } from './crypto/member-keys.ts'
import { type DocumentRole, LOG_START, type LogEntry, type LogPosition } from './entry.ts'
import type { DocumentFrame, LogPage, RequestResult } from './frames.ts'
import type { DocumentProblem, Refusal } from './problems.ts'

// ---- what the machine reads ---------------------------------------------------------------------

/** The machine never changes what it reads here, except to take over pending edits. */
export interface SyncOptions {
  readonly members: MembersView
  readonly device: DeviceView

  /** Without it, the machine skips the log, and follows only the ACL. */
  readonly content: ContentView | undefined

  /** The version of the application's data model. */
  readonly schema: number

  /** False for the catalogue and the background sync, where nobody types or sees other clients. */
  readonly isOpenedByApplication: boolean

  /** True to undo the document's deletion, instead of giving up. */
  readonly wantsUndelete?: boolean | undefined

  readonly random: Random
}

/** This client's place in the ACL. */
export interface MembersView {
  readonly acl: DocumentAcl
  readonly role: DocumentRole | undefined

  /** The keys that may get us in: our own, an invitation's, and those of former identities. */
  readonly self: Pick<MemberKeys, 'id' | 'accessKey'>
  readonly invitation: Pick<MemberKeys, 'id' | 'accessKey'> | undefined
  readonly former: readonly Pick<MemberKeys, 'id' | 'accessKey'>[]

  /** Set for a room's document. */
  readonly room: object | undefined

  /** Set if `self` is a group's key, which comes from the application's server. */
  readonly group: object | undefined

  /** Set if we have the content keys of the current epoch. */
  readonly keys: object | undefined

  /** True if the ACL says where our envelope should be, but it has not arrived. */
  readonly lacksEnvelope: boolean

  /** True if we are an admin whose former identity, which may be stolen, knows the current keys. */
  readonly mustRotate: boolean

  /** False while the ACL has entries that the edge has not confirmed. */
  readonly isConfirmed: boolean
}

/** This device's storage for the document. */
export interface DeviceView {
  readonly store: { readonly isPersistent: boolean } | undefined

  /** Why the last write has failed, if it has. */
  readonly failure: Error | undefined

  /** True if nothing is stored any more, because the copy is being erased or discarded. */
  readonly isFrozen: boolean

  /** True if we had a role when this device last knew, and have lost it. */
  readonly hasLostRole: boolean
}

/** What the device keeps of one entry of the log. */
export interface LogRow extends LogPosition {
  /** The log's digest before this entry. A checkpoint has none, because it begins the chain. */
  readonly previous: Uint8Array | undefined

  readonly source: Pick<LogEntry, 'hash' | 'signer' | 'schema'>

  /** The Yjs update. It is empty if the entry is void, malformed or harmful. */
  readonly update: Uint8Array
}

/** The safest place that some edits have reached. */
export type Place = 'memory' | 'device' | 'edge'

export interface PendingEdit extends WaitingEdit {
  /** False for an edit that another client has sent us, and is responsible for. */
  readonly isOwn: boolean

  /** Where the device stores it. Undefined until the copy is loaded. */
  readonly key: string | undefined
}

/** The Y.Doc, and this device's copy of it. */
export interface ContentView {
  readonly copy: {
    readonly rows: readonly LogRow[]
    readonly position: LogPosition
    readonly checkpointSeq: number
    readonly pending: ReadonlySet<PendingEdit>
  }

  readonly saved: Place
  readonly ownWorkSaved: Place
  readonly isDamaged: boolean
  readonly hasDiverged: boolean
  readonly isDiscarded: boolean
}

/** What a client has that skips the log. */
export const NO_CONTENT: ContentView = {
  copy: { rows: [], position: LOG_START, checkpointSeq: 0, pending: new Set() },
  saved: 'edge',
  ownWorkSaved: 'edge',
  isDamaged: false,
  hasDiverged: false,
  isDiscarded: false,
}

// ---- the status ---------------------------------------------------------------------------------

export type WriteAccess = 'allowed' | 'read-only' | 'version-mismatch' | 'rotate-first'

export interface SyncStatus {
  /** Undefined unless we are a member, as far as this device knows. */
  readonly role: DocumentRole | undefined

  /** Our edits leave this device only while this is `allowed`. */
  readonly writeAccess: WriteAccess

  /** True once this connection has read the whole log, even if it has fallen behind since. */
  readonly isSynced: boolean

  /** True if the document will not sync again unless it is reopened. */
  readonly hasEnded: boolean

  /** The content's own fields. They are repeated here, so that a change of them is reported too. */
  readonly saved: Place
  readonly ownWorkSaved: Place

  /** The most serious problem. Its error is the same object for as long as the problem lasts. */
  readonly problem: DocumentProblem | undefined
  readonly error: WaypostError | undefined

  /**
   * Why `sync()` would fail. This leaves out failed storage, because edits can still reach the
   * edge, and whatever we only infer from stored data, such as a role that may have changed since.
   */
  readonly syncProblem: DocumentProblem | undefined
  readonly syncError: WaypostError | undefined

  /** Set from when a connection is refused until a later one works. */
  readonly refusal: Refusal | undefined

  /** How many connections, or attempts to make one, have been lost. */
  readonly lossCount: number

  readonly aclVersion: number

  /**
   * True from when ACL entries from peers turn out to conflict with the edge's, until we have
   * read the whole log. Meanwhile we exchange nothing with peers, who could repeat the conflict.
   */
  readonly hasAclConflict: boolean

  /** The edge's answer to our automatic rotation of the keys, if one is due. */
  readonly rotationResult: RequestResult | undefined

  readonly isChangingAcl: boolean
  readonly isCompacting: boolean
}

// ---- calls, jobs, inputs and effects ------------------------------------------------------------

/** A call of `sync()`. */
export interface SyncCall {
  /** True if the log has the edits that were pending when the call was made. */
  areEditsLogged(): boolean
}

/** A change of the ACL that the application is waiting for. */
export interface AclCall {
  /** Builds the next entry of the change, or resolves to undefined once the ACL shows it. */
  build(): Promise<LogEntry | undefined>
}

/** The changes of the ACL that a client makes without being asked. */
export type AutomaticChange = 'join' | 'takeOver' | 'rotateIfDue' | 'undelete'

/** Undefined if the edge has answered with a code that this version does not know. */
export type Answer = RequestResult | undefined

/**
 * The work that the machine hands to its host, because it takes cryptography, Yjs or a request. A
 * job may throw a `SyncFailure`, or a `WireError` for malformed data, to end the connection.
 */
export interface SyncJobs {
  /**
   * Verifies and stores a page's ACL entries. `complete` confirms the ACL up to the edge's.
   */
  readAcl(page: LogPage): Promise<'complete' | 'incomplete' | 'conflict'>

  /** Drops the ACL entries that the edge has not confirmed. Returns true if there were any. */
  dropUnconfirmed(): boolean

  discardInvitation(): void

  /** Fetches the group's current key. Resolves to whether it is new, or to why there is none. */
  renewGroupKey(): Promise<boolean | WaypostError>

  /** Stores and applies a page's content. Resolves to the bytes that its checkpoint has omitted. */
  readContent(page: LogPage): Promise<number>

  /** Empties our copy of the log. Its harmless edits become pending. */
  forgetLog(): void

  buildChange(change: AutomaticChange): Promise<LogEntry | undefined>
  buildForCall(call: AclCall): Promise<LogEntry | undefined | Error>

  /** Applies an ACL entry of our own, which we will not be able to read back. */
  applyOwnEntry(entry: LogEntry): Promise<unknown>

  appendAclEntry(entry: LogEntry, firstUnreadSeq?: number): Promise<Answer>
  appendRun(run: readonly LogEntry[]): Promise<Answer>

  /** Returns the pending edits of our next entry as one update, if there are any. */
  mergeEdits(): Uint8Array | undefined
  appendEdit(update: Uint8Array): Promise<Answer>

  /**
   * Builds a checkpoint and starts its upload, whose end is reported as `checkpointEnded`. Resolves
   * to false if none can be built.
   */
  startCheckpoint(schema: number): Promise<boolean>

  /** Resolves once everything that the edge had sent before this request has arrived. */
  roundTrip(): Promise<unknown>

  /** Runs the work of a `runAlone` input. */
  runAlone(work: () => Promise<unknown>): Promise<unknown>
}

export type Job = {
  [Name in keyof SyncJobs]: { readonly name: Name; readonly args: Parameters<SyncJobs[Name]> }
}[keyof SyncJobs]

export type SyncInput =
  | { readonly kind: 'connect' }

  /** A frame of the kind `page`, `denied`, `checkpointWanted` or `swept`. */
  | { readonly kind: 'frame'; readonly frame: DocumentFrame }

  /** The socket has lost its connection. It reconnects by itself, unless it was refused. */
  | { readonly kind: 'lost'; readonly refusal?: Refusal | undefined }

  /** The number of other clients that are connected to the document has changed. */
  | { readonly kind: 'othersChanged'; readonly count: number }

  /** Says whether all of those clients answer on direct links. */
  | { readonly kind: 'pathChanged'; readonly isDirect: boolean }

  /** A client that has sent us live edits is no longer connected. */
  | { readonly kind: 'writerLeft' }

  /** This client is making an edit. `changed` follows once that is pending. */
  | { readonly kind: 'edited' }

  /** Something in `members` or `content` has changed, for example because of an edit. */
  | { readonly kind: 'changed' }

  /** Appends what is pending without the usual delay. */
  | { readonly kind: 'flush' }

  /** The user has gained access, so what the edge has refused may now be allowed. */
  | { readonly kind: 'accessGained' }
  | { readonly kind: 'sync'; readonly call: SyncCall }
  | { readonly kind: 'changeAcl'; readonly call: AclCall }
  | { readonly kind: 'cancel'; readonly call: SyncCall | AclCall }

  /** Runs work that must not reject, after all that is queued now, and even while disconnected. */
  | { readonly kind: 'runAlone'; readonly work: () => Promise<unknown> }
  | { readonly kind: 'jobDone'; readonly result: unknown }
  | { readonly kind: 'jobFailed'; readonly error: unknown }
  | { readonly kind: 'checkpointEnded'; readonly result: Answer }
  | { readonly kind: 'close' }
  | { readonly kind: 'wake' }

export type SyncEffect =
  /** Open the socket. Each of its attempts presents the machine's `readFrame`. */
  | { readonly kind: 'connect' }
  | { readonly kind: 'disconnect' }

  /** We can no longer exchange live frames, even if the socket is still open. */
  | { readonly kind: 'edgeLost' }
  | { readonly kind: 'send'; readonly frame: Uint8Array; readonly expectsPage: boolean }

  /** Do the job, and answer with `jobDone` or `jobFailed`. */
  | { readonly kind: 'job'; readonly job: Job }
  | { readonly kind: 'settle'; readonly call: SyncCall | AclCall; readonly error?: Error }

  /** A job has failed because of a bug. */
  | { readonly kind: 'report'; readonly error: unknown }
  | { readonly kind: 'status'; readonly status: SyncStatus }
