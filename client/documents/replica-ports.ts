// A *replica* syncs one Y.Doc with this device's storage, the edge and peers. It reaches the
// platform only through its *ports*, so that it also runs in the simulator. This file builds the
// ports of a real client.

import { DOCUMENT_SCOPE } from '../../protocol/core/access/access.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { CATALOGUE_SALT } from '../../protocol/documents/crypto/document-id.ts'
import { type Contact, type EdgeAccess, type FeatureHost, wallClockMs } from '../core/index.ts'
import { type Changes, getExtensions, REAL_TIME } from '../core/internals.ts'
import type { DocumentAccess } from './access-types.ts'
import type { CatalogueNotes } from './catalogue-notes.ts'
import { openLogSocket } from './log-socket.ts'
import { reportUncaught } from './problems.ts'
import type { ReplicaPorts } from './replica-options.ts'
import { deleteUnusedLogs } from './stored-documents.ts'
import type { SocketListener } from './sync-types.ts'

/** What all of a client's documents share. */
interface DocumentClient {
  readonly host: FeatureHost
  readonly edge: EdgeAccess
  /** Changes to the user's list of documents, which are stored together with any edit. */
  readonly notes: CatalogueNotes
  isOpen(id: string): boolean
}

/** `intercept` wraps the listener of each socket that the replica opens. */
export function createReplicaPorts(
  client: DocumentClient,
  access: DocumentAccess,
  intercept: (listener: SocketListener) => SocketListener,
): ReplicaPorts {
  const { host, notes } = client
  const id = toBase64url(access.id)
  const room = access.room?.name
  const query = room === undefined ? '' : `?${new URLSearchParams({ room })}`
  const path = `v1/documents/${id}${query}`

  // The user's token must cover the document's room, or else the document itself. But every user
  // may open their own list of documents, the catalogue.
  const isCatalogue = access.creation?.salt === CATALOGUE_SALT
  const scope = room ?? (isCatalogue ? undefined : DOCUMENT_SCOPE + id)

  // This document does not count as open until it has been connected.
  const isInUse = (otherId: string) => otherId === id || client.isOpen(otherId)

  return {
    suite: host.suite,
    storage: { ...host.storage, commit: (changes: Changes) => notes.commitWithNotes(changes) },
    onDropped: host.report.dropped,
    onJoin: () => getExtensions(host).onDocumentJoin?.(id),
    time: REAL_TIME,
    dateMs: wallClockMs,
    random: Math.random,
    freeStorage: () => deleteUnusedLogs(host.storage, isInUse),
    connect: (listener) => openLogSocket(client.edge, path, scope, intercept(listener)),
    onError: reportUncaught,
    isHidden: (contact) => isHidden(host, contact),
  }
}

/** True if we hide a peer's presence, because it is blocked or poses as another user. */
function isHidden(host: FeatureHost, { id, userId }: Contact): boolean {
  const isImpostor = userId !== undefined && getExtensions(host).isImpostor?.(userId, id)
  return isImpostor || host.peers.isBlocked(id as PeerId)
}
