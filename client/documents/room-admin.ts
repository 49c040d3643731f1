// The application's server as the creator and only admin of every room's document.
//
// Everything here is derived from its identity and from the document's roster, so the server needs
// no copy of any key, and each step can safely be repeated after a crash.

import * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { memberKeys } from '../../protocol/documents/crypto/keys.ts'
import type { GroupRole } from '../../protocol/documents/entry.ts'
import type { DocumentRoster } from '../../protocol/documents/roster.ts'
import { type FeatureHost, hostOf, type Waypost } from '../core/index.ts'
import { privateAccess } from './document-access.ts'
import type { DocumentAccess } from './membership.ts'
import { OpenDocuments } from './open-documents.ts'
import { RoomLog } from './room-log.ts'
import { undeleteAtEdge } from './undelete.ts'

export type { RoomLog }

/** The current epoch of a room's document. */
export interface RoomEpoch {
  /** The document's id. */
  readonly id: string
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

/** Opens the log of a room's document as its admin, and creates it if necessary. */
export async function openRoomLog(waypost: Waypost, room: string): Promise<RoomLog> {
  const host = hostOf(waypost, 'documents')
  const documents = OpenDocuments.of(host)
  const access = await adminAccess(host, room)
  const replica = await documents.load(access, { doc: new Y.Doc(), schema: 0 })
  return new RoomLog(host, replica, await documents.connect(access, replica))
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
  const host = hostOf(waypost, 'documents')
  const documents = OpenDocuments.of(host)
  const access = await adminAccess(host, room)
  const replica = await documents.load(access, { doc: new Y.Doc(), schema: 0, isRosterOnly: true })
  const document = await documents.connect(access, replica)
  const { membership, log } = replica

  const roster: RoomRoster = {
    get epoch() {
      return epochOf(replica.id, membership.roster)
    },
    addGroup: (role) =>
      document.changeRoster("creating a room's key", async () => {
        const seed = await groupSeed(waypost, roster.epoch, role)
        return membership.addGroup(await memberKeys(host.suite, seed), role)
      }),
    rotate: () =>
      document.changeRoster("rotating a room's keys", () => membership.removeGroups(Date.now())),
  }

  try {
    const hasAnswer = () => log.isSynced || log.confirmedProblem !== undefined
    await document.until("reading a room's document", hasAnswer)
    if (!log.isSynced) {
      throw document.syncError
    }
    return await work(roster)
  } finally {
    await document.close()
  }
}

export async function undeleteRoomDocument(waypost: Waypost, room: string): Promise<void> {
  const host = hostOf(waypost, 'documents')
  await undeleteAtEdge(OpenDocuments.of(host), await adminAccess(host, room), {})
}

export function groupSeed(
  waypost: Waypost,
  { generation }: RoomEpoch,
  role: GroupRole,
): Promise<Uint8Array> {
  return hostOf(waypost, 'documents').secret(`group ${role} ${generation}`)
}

async function adminAccess(host: FeatureHost, room: string): Promise<DocumentAccess> {
  return { ...(await privateAccess(host, `room ${room}`)), room: { name: room }, isServer: true }
}

/**
 * An epoch is named by a hash rather than by its number. The hash covers the document's id and the
 * random keys of the epoch, so no seed is used twice, even after a restore from a backup.
 */
function epochOf(id: string, roster: DocumentRoster): RoomEpoch {
  const since = Math.max(1, roster.epochs.at(-1)?.since ?? 0)
  return {
    id,
    generation: toBase64url(roster.hashAt(since)),
    roles: roster.active.flatMap(({ role }) => (role === 'admin' ? [] : [role])),
  }
}
