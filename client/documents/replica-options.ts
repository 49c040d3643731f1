// A *replica* (replica.ts) connects a Y.Doc to this device's storage, to the edge and to peers.
// These are its arguments: the platform's APIs (`ReplicaPorts`), and the application's options.

import type * as Y from 'yjs'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { Storage } from '../core/index.ts'
import type { DocumentPresence } from './presence.ts'
import type { PresencePorts } from './presence-sync.ts'
import type { SyncPorts } from './sync-types.ts'

export interface ReplicaPorts extends SyncPorts, Pick<PresencePorts, 'isHidden'> {
  readonly suite: Suite
  readonly storage: Storage
  random(): number
  /** Called when the storage is full. Resolves to true if it has deleted anything. */
  freeStorage(): Promise<boolean>
  /** Counts a frame or an update that was ignored. */
  onDropped(reason: string): void
  /** Called when a client, perhaps this one, has connected to the document at the edge. */
  onJoin?(): void
}

/** The `schema` of a replica for which the application has named no version of its data model. */
export const NO_SCHEMA = 0

export interface ReplicaOptions {
  readonly doc: Y.Doc
  /** The version of the application's data model. */
  readonly schema: number
  /** The presence that the application has had since before the replica. */
  readonly presence?: DocumentPresence
  /**
   * Returns the updates in `doc` that the storage may lack. The replica listens for edits from then
   * on. Default: everything in `doc`.
   */
  takeEdits?(): Uint8Array[]
  /**
   * Verifies the document's updates without decrypting them, which is enough to change its list of
   * members (the roster). Only for the application's server.
   */
  readonly isRosterOnly?: boolean
  /**
   * Returns the initial content. Called only if this device has no stored content for the document.
   */
  initial?(): Promise<Uint8Array>
}
