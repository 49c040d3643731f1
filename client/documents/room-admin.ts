// Runs in the application's server, which is the creator and only admin of every room's document.
// `withRoomRoster` and `groupSeed` let it hand out and rotate the keys of a room's users, and
// `openRoomLog` lets it read and edit the content.
//
// Everything is derived from the server's identity and from the document's roster, so the server
// need not store any of these keys, and each step can safely be repeated after a crash.
//
// The *roster* is the document's signed list of members and invitations, with a *slot* for each.
// Here the only slots are the server's, and one *group* for each role, which all users with that
// role share. An *epoch* lasts from one rotation of the keys to the next.

import * as Y from 'yjs'
import { decode, encode, u64 } from '../../protocol/core/base/codec.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { memberKeys } from '../../protocol/documents/crypto/member-keys.ts'
import type { GroupRole } from '../../protocol/documents/entry.ts'
import type { DocumentRoster } from '../../protocol/documents/roster.ts'
import { type FeatureHost, getFeatureHost, type Waypost } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import { derivePrivateAccess } from './document-access.ts'
import { OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'
import { NO_SCHEMA } from './replica-options.ts'
import { RoomDocumentLog } from './room-log.ts'
import { FOLDERS } from './storage-keys.ts'
import type { SyncedDocument } from './synced-document.ts'
import { undeleteAtEdge } from './undelete.ts'

export type { RoomDocumentLog }

/** The current epoch of a room's document. */
export interface RoomEpoch {
  /** The id of the document, which is the same in every epoch. */
  readonly id: string
  /** The hash of the roster entry that began the epoch. Clients know the epoch by this name. */
  readonly generation: string
  /** The roles that have a group in this epoch. */
  readonly roles: readonly GroupRole[]
}

/** Each change resolves once the edge has stored it. */
export interface RoomRoster {
  readonly epoch: RoomEpoch
  addGroup(role: GroupRole): Promise<void>
  /** Removes all groups, which starts an epoch whose keys only the server has. */
  rotate(): Promise<void>
}

interface ConnectedDocument {
  readonly access: DocumentAccess
  /** The server's copy of the document, with its roster. */
  readonly replica: Replica
  /** Keeps the replica connected to the edge. Closing this closes both. */
  readonly document: SyncedDocument
  /** True if the room had an earlier document, which has been deleted for good. */
  readonly isSuccessor: boolean
}

/**
 * Opens the log of a room's document as its admin, and creates it if necessary. It opens even if it
 * cannot sync, and its calls then report why.
 */
export async function openRoomLog(waypost: Waypost, room: string): Promise<RoomDocumentLog> {
  const host = getFeatureHost(waypost, 'documents')
  const { replica, document, isSuccessor } = await connectCurrent(host, room, {
    isRosterOnly: false,
  })

  return new RoomDocumentLog(host, replica, document, { isSuccessor })
}

/**
 * Reads a room's roster from the edge, and keeps it connected while the work runs. The content is
 * neither decrypted nor kept, so no writer can make this slow or large.
 */
export async function withRoomRoster<Result>(
  waypost: Waypost,
  room: string,
  work: (roster: RoomRoster) => Promise<Result>,
): Promise<Result> {
  const host = getFeatureHost(waypost, 'documents')
  const { replica, document } = await connectCurrent(host, room, { isRosterOnly: true })
  const { membership, logSync } = replica

  if (!logSync.isSynced) {
    const { syncError } = document
    await document.close()
    throw syncError
  }

  const roster: RoomRoster = {
    get epoch() {
      return describeEpoch(replica.id, membership.roster)
    },
    addGroup: (role) =>
      document.changeRoster("creating a room's key", async () => {
        const seed = await groupSeed(waypost, roster.epoch, role)
        return membership.changes.addGroup(await memberKeys(host.suite, seed), role)
      }),
    rotate: () =>
      document.changeRoster("rotating a room's keys", () =>
        membership.changes.removeGroups(Date.now()),
      ),
  }

  try {
    return await work(roster)
  } finally {
    await document.close()
  }
}

export async function undeleteRoomDocument(waypost: Waypost, room: string): Promise<void> {
  const host = getFeatureHost(waypost, 'documents')
  const { access, document } = await connectCurrent(host, room, { isRosterOnly: true })
  await document.close()

  // Reading a deleted document erases our stored copy of it. That must be over first.
  await OpenDocuments.of(host).erasures.finished()
  await undeleteAtEdge(OpenDocuments.of(host), access)
}

/** Derives the secret that the server gives to the users who have this role in this epoch. */
export function groupSeed(
  waypost: Waypost,
  { generation }: RoomEpoch,
  role: GroupRole,
): Promise<Uint8Array> {
  return getFeatureHost(waypost, 'documents').self.secret(`group ${role} ${generation}`)
}

/**
 * Connects to the room's current document, and waits for the edge's answer. That may be a refusal,
 * so the result need not be synced.
 *
 * Once a document is deleted for good, the room gets a successor with another id, so that no copy
 * of the old content can find its way into it. We store how many have been deleted, because the
 * edge forgets a deletion if it loses data or is restored from a backup.
 */
async function connectCurrent(
  host: FeatureHost,
  room: string,
  { isRosterOnly }: { readonly isRosterOnly: boolean },
): Promise<ConnectedDocument> {
  const documents = OpenDocuments.of(host)
  const deletedCountKey = FOLDERS.deletedRoomDocumentCount + room
  const stored = await host.storage.get(deletedCountKey)
  const deletedCount = stored === undefined ? 0 : decode(u64, stored)

  for (let index = deletedCount; ; index++) {
    const isSuccessor = index > 0

    // The document's id is derived from this text, so its wording must never change.
    const label = isSuccessor ? `successor ${index} of room ${room}` : `room ${room}`
    const derived = await derivePrivateAccess(host, label)
    const access = { ...derived, room: { name: room }, isServer: true }

    const replica = await documents.load(access, {
      doc: new Y.Doc(),
      schema: NO_SCHEMA,
      isRosterOnly,
    })
    const document = await documents.connect(access, replica)
    const { logSync } = replica

    try {
      const hasAnswer = () => logSync.isSynced || logSync.confirmedProblem !== undefined
      await document.until("reading a room's document", hasAnswer)
    } catch (error) {
      await document.close()
      throw error
    }

    if (!logSync.isDeletedForGood) {
      return { access, replica, document, isSuccessor }
    }

    await document.close()
    await host.storage.commit(new Map([[deletedCountKey, encode(u64, index + 1)]]))
  }
}

/**
 * An epoch is named by a hash rather than by its number. The hash covers the document's id and the
 * random keys of the epoch, so no seed is used twice, even after a restore from a backup.
 */
function describeEpoch(id: string, roster: DocumentRoster): RoomEpoch {
  // The first epoch begins with the entry that creates the document, which is version 1.
  const since = Math.max(1, roster.epochSince)
  return {
    id,
    generation: toBase64url(roster.hashAt(since)),
    roles: roster.active.flatMap(({ role }) => (role === 'admin' ? [] : [role])),
  }
}
