// Brings a deleted document back, and tells its members. This file is loaded on demand.
//
// A *replica* connects a Y.Doc to this device's storage, to the edge and to peers. With
// `wantsUndelete`, it answers the deletion with an `undelete` entry instead of erasing its copy. A
// *share* puts a document into a user's list.

import * as Y from 'yjs'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { type CallOptions, wallClockMs } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import type { Membership } from './membership.ts'
import type { OpenDocuments } from './open-documents.ts'
import type { FoundDocument } from './opening.ts'
import type { Replica } from './replica.ts'
import { createSharing } from './sharing.ts'

export async function undelete(
  documents: OpenDocuments,
  { access, origin }: FoundDocument,
  limits: CallOptions,
): Promise<void> {
  const replica = await undeleteAtEdge(documents, access, limits)
  const { membership } = replica

  // Put the document back into this user's own list.
  const { name } = origin
  const note = { isDeleted: false, isRemoved: false, openedAtMs: wallClockMs() }
  documents.notes.add(access, name ? { ...note, name } : note)

  if (membership.role === 'admin' && membership.roster.deletionCount > 0) {
    await notifyMembers(documents, replica.id, membership, name)
  }
}

/**
 * Undeletes the document at the edge, and resolves to the replica that did so, which has been
 * closed again. We drop `creation`, which would let the replica create a new, empty document
 * instead.
 */
export async function undeleteAtEdge(
  documents: OpenDocuments,
  { creation: _, ...access }: DocumentAccess,
  limits: CallOptions,
): Promise<Replica> {
  const options = { doc: new Y.Doc(), schema: 0 }
  const replica = await documents.load({ ...access, wantsUndelete: true }, options)

  await waitForEdge(documents, access, replica, limits).catch((error) => {
    throw error.code === 'deleted' ? refusedUndeletionError(replica.membership) : error
  })
  return replica
}

/** A replica is synced only once the edge no longer counts the document as deleted. */
async function waitForEdge(
  documents: OpenDocuments,
  access: DocumentAccess,
  replica: Replica,
  limits: CallOptions,
): Promise<void> {
  const document = await documents.connect(access, replica, limits)

  try {
    const hasAnswer = () => document.synced || document.syncError !== undefined
    await document.until('undeleteDocument', hasAnswer, limits)

    if (!document.synced) {
      throw document.syncError
    }
  } finally {
    await document.close()
  }
}

function refusedUndeletionError({ role }: Membership): WaypostError {
  if (role !== 'admin') {
    return new WaypostError('not-allowed', 'only an admin can undelete the document')
  }

  return new WaypostError('deleted', 'the edge refused to undelete the document', {
    hint: 'A deletion can be undone for a week, with a token that allows writing.',
  })
}

/** The members' devices have erased their copies, so the document reaches them as a new share. */
async function notifyMembers(
  documents: OpenDocuments,
  id: string,
  { roster }: Membership,
  name: string | undefined,
): Promise<void> {
  // Shares go from one user to another, so a client without a login cannot send any.
  if (documents.host.waypost.userId === undefined) {
    return
  }

  const sharing = createSharing(documents, id, name)
  const failures: unknown[] = []

  for (const member of roster.members) {
    try {
      const userId = await sharing.findUserId(peerIdText(member.id))
      if (userId !== undefined) {
        const share = await sharing.prepareShare(await sharing.find(userId))
        await share.send()
      }
    } catch (error) {
      failures.push(error) // The other members are still notified.
    }
  }

  if (failures.length > 0) {
    throw failures[0]
  }
}
