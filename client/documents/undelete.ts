// Brings a deleted document back, and tells its members. This file is loaded on demand.
//
// A *replica* connects a Y.Doc to this device's storage, to the edge and to peers. With
// `wantsUndelete`, it answers the deletion with an `undelete` entry instead of erasing its copy. A
// *share* puts a document into a user's list.

import * as Y from 'yjs'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { type CallOptions, wallClockMs } from '../core/index.ts'
import type { DocumentAccess, FoundDocument } from './access-types.ts'
import type { Sharing } from './member-directory.ts'
import type { Membership } from './membership.ts'
import type { OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'
import { NO_SCHEMA } from './replica-options.ts'
import { createSharing } from './sharing.ts'

/** This also succeeds, for any member, if the document is not deleted. So it can be repeated. */
export async function undelete(
  documents: OpenDocuments,
  { access, origin: { name } }: FoundDocument,
  limits: CallOptions,
): Promise<void> {
  const { id, membership } = await undeleteAtEdge(documents, access, limits)

  // Put the document back into this user's own list.
  const listEntry = { isDeleted: false, isRemoved: false, openedAtMs: wallClockMs() }
  documents.notes.add(access, name ? { ...listEntry, name } : listEntry)

  const wasEverDeleted = membership.roster.deletionCount > 0
  if (wasEverDeleted && membership.role === 'admin') {
    await notifyMembers(documents, id, membership, name)
  }
}

/**
 * Undeletes the document at the edge, and resolves to the replica that did so, which has been
 * closed again. We drop `creation`, which would let the replica create a new, empty document
 * instead.
 */
export async function undeleteAtEdge(
  documents: OpenDocuments,
  { creation: _, ...keys }: DocumentAccess,
  limits: CallOptions = {},
): Promise<Replica> {
  // This replica only writes the `undelete` entry and never edits, so a throwaway Y.Doc will do.
  const options = { doc: new Y.Doc(), schema: NO_SCHEMA }
  const access = { ...keys, wantsUndelete: true }
  const replica = await documents.load(access, options)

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
    await document.close() // This closes the replica too.
  }
}

function refusedUndeletionError({ role }: Membership): WaypostError {
  if (role !== 'admin') {
    return new WaypostError('not-allowed', 'only an admin can undelete the document', {
      hint: 'Ask an admin to undelete it.',
    })
  }

  return new WaypostError('deleted', 'the edge refused to undelete the document', {
    hint: 'A deletion can be undone for a week, with a token that allows writing.',
  })
}

/**
 * The members' devices have erased their copies, so the document reaches them as a new share. If
 * that fails for some, we notify the rest and then reject, so that the call gets repeated.
 */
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
    await notifyMember(sharing, peerIdText(member.id)).catch((error) => {
      documents.host.report.failure('sharing an undeleted document')(error)
      failures.push(error)
    })
  }

  if (failures.length > 0) {
    throw failures[0]
  }
}

/** A member who is not a logged-in user has no list, and must reopen the document's URL. */
async function notifyMember(sharing: Sharing, peerId: PeerId): Promise<void> {
  const userId = await sharing.findUserId(peerId)
  if (userId === undefined) {
    return
  }

  const recipient = await sharing.findUser(userId)
  const share = await sharing.prepareShare(recipient)
  await share.send()
}
