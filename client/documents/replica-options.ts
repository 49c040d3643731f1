// A *replica* (replica.ts) connects a Y.Doc to this device's storage, to the edge and to peers.
// This file has what it is made from: the platform's APIs, the application's options, and the
// `DeviceLog`, which is this device's stored copy of the document's updates.

import type * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import { CATALOGUE_SALT } from '../../protocol/documents/crypto/signatures.ts'
import type { Storage } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import { DeviceLog, TAB_ID_BYTES } from './device-log.ts'
import type { EarlyDocument } from './early-document.ts'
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
}

export interface ReplicaOptions {
  readonly doc: Y.Doc
  /** The version of the application's data model. */
  readonly schema: number
  /** Set if the page showed `doc` from storage before the client started. We take it over. */
  readonly early?: EarlyDocument | undefined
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

export function newDeviceLog(ports: ReplicaPorts, access: DocumentAccess, options: ReplicaOptions) {
  // `signOut()` waits for unsent edits, but skips those with a '~' in their storage key. We put one
  // there for the catalogue, the document that only lists the user's other documents.
  const isCatalogue = access.creation?.salt === CATALOGUE_SALT
  const tabPrefix = isCatalogue ? '~' : ''

  return new DeviceLog({
    ...ports,
    name: toBase64url(access.id),
    tab: tabPrefix + toBase64url(ports.suite.random(TAB_ID_BYTES)),
    // The application's server neither applies nor stores the content. A valid update can take
    // minutes to apply, which would block the thread that all rooms share. The server is also never
    // offline, and a stored copy would not count against any storage budget.
    isServerCopy: access.isServer ?? false,
    isRosterOnly: options.isRosterOnly ?? false,
  })
}
