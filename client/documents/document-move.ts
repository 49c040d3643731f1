// Moves one document to the user's new identity (see replacement.ts).
//
// We load a *replica* of the document, which syncs it with the edge, and give it both the new
// identity's keys and the former ones. When a replica finds a former identity among the members, it
// takes that one's place by itself (log-admission.ts). So we only connect it and watch.

import * as Y from 'yjs'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { judgeMove, type MoveProgress } from '../../protocol/documents/outcomes.ts'
import { wallClockMs, within } from '../core/index.ts'
import type { OpenIdentity } from '../core/internals.ts'
import type { CatalogueNotes } from './catalogue-notes.ts'
import { deriveMemberKeys } from './document-access.ts'
import { formatUrl, parseId } from './document-url.ts'
import type { OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'

const MOVE_TIMEOUT_MS = 30_000

export interface DocumentToMove {
  readonly id: string
  /** The version of the application's data model. */
  readonly schema: number
  /** True if somebody has shared the document with the user, who has never opened it. */
  readonly isUnopened: boolean
}

type MoveOutcome =
  | 'moved'
  /** The document has moved, but still uses keys that the old identity knows. */
  | 'unrotated'
  /** It can never move, for example because the user has been removed. */
  | 'lost'

/** Rejects after a failure that may pass, such as an outage or a failure of this device. */
export async function moveDocument(
  documents: OpenDocuments,
  target: DocumentToMove,
  newIdentity: OpenIdentity,
): Promise<MoveOutcome> {
  const { host } = documents
  const id = parseId(target.id)
  const former = await Promise.all(
    (newIdentity.former ?? []).map((identity) => deriveMemberKeys(host, id, identity)),
  )
  const self = await deriveMemberKeys(host, id, newIdentity.identity)
  const options = { doc: new Y.Doc(), schema: target.schema }
  const replica = await documents.load({ id, self, former }, options)

  try {
    const outcome = watchMove(replica, target)
    replica.logSync.connect()

    const limits = { closed: host.signal, timeoutMs: MOVE_TIMEOUT_MS }
    return await within(`moving the document ${formatUrl({ id })}`, limits, () => outcome)
  } catch (error) {
    // A stranger must not be able to block the replacement by sharing a document that cannot move.
    // The steps before `try` are local to this device, so a stranger cannot make them fail.
    if (target.isUnopened && !host.signal.aborted) {
      return 'lost'
    }

    throw error
  } finally {
    recordFate(documents.notes, id, replica)
    await replica.close()
  }
}

function watchMove(replica: Replica, target: DocumentToMove): Promise<MoveOutcome> {
  return new Promise((resolve, reject) => {
    replica.setChangeListener(() => {
      const progress = describeProgress(replica, target)
      const status = judgeMove(progress)

      if (status === 'banned') {
        reject(progress.refusal?.error)
      } else if (status === 'quota') {
        reject(new WaypostError('quota', 'a quota of the edge is used up'))
      } else if (status !== 'waiting') {
        resolve(status)
      }
    })
  })
}

function describeProgress(replica: Replica, { isUnopened }: DocumentToMove): MoveProgress {
  const { membership, logSync } = replica
  const { needsNewKeys, isDeleted } = membership.roster

  // Only an admin can replace the document's keys, so that the old identity can read no more. For
  // an unopened document we do not wait for that, because it would download the content.
  const isAdmin = membership.slot?.role === 'admin'
  const willRotate = isAdmin && !isUnopened && logSync.rotationResult !== 'not-allowed'

  const { problem, refusal } = logSync
  return { hasMoved: hasMoved(replica), needsNewKeys, isDeleted, willRotate, problem, refusal }
}

/** True if the new identity is a member, and none of the former ones still is. */
function hasMoved({ membership: { slot, former, roster } }: Replica): boolean {
  return slot !== undefined && !former.some((keys) => roster.find(keys.id))
}

/** Notes a deletion or a removal in the user's list, which the new identity will inherit. */
function recordFate(notes: CatalogueNotes, id: Uint8Array, replica: Replica): void {
  if (replica.membership.roster.isDeleted) {
    // A deleted document moves too, so that the new identity can still undelete it.
    const isMember = hasMoved(replica)
    notes.add({ id }, { isRemoved: !isMember, isDeleted: true, deletedAtMs: wallClockMs() })
  } else if (replica.logSync.problem === 'removed') {
    notes.addRemoval({ id })
  }
}
