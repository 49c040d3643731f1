// Decides whether opening a document has to wait for the edge, and turns the edge's refusal into
// the error that closes its handles.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { CallOptions } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import type { Membership } from './membership.ts'
import type { DocumentProblem } from './problems.ts'
import type { SyncedDocument } from './synced-document.ts'

/**
 * True if the document can open without the edge, because the list of members that this device has
 * stored includes us.
 *
 * In a room's document, that list has a shared key instead of each user. The key changes from time
 * to time, and the users then fetch the next one. So an unlisted key does not mean that we have
 * lost access there, and any stored copy is enough.
 */
export function canOpenOffline({ group, roster, slot }: Membership): boolean {
  const usesRoomKey = group !== undefined
  const hasStoredCopy = roster.version > 0
  const isListedMember = slot !== undefined

  return usesRoomKey ? hasStoredCopy : isListedMember
}

/** For these problems, the document's own error says more than "not a member" would. */
const SPECIFIC_PROBLEMS: readonly (DocumentProblem | undefined)[] = ['deleted', 'refused', 'quota']

/** After these, waiting longer is pointless. */
const FINAL_PROBLEMS: readonly (DocumentProblem | undefined)[] = [
  'deleted',
  'refused',
  'removed',
  'unverified',
]

/** Waits for the edge to admit a client that is new to the document, and rejects if it does not. */
export async function waitForAdmission(
  document: SyncedDocument,
  { invitation, wantsUndelete }: DocumentAccess,
  options?: CallOptions,
): Promise<void> {
  // Undeleting is a write, which cannot succeed without a budget.
  const problems = wantsUndelete ? [...FINAL_PROBLEMS, 'quota'] : FINAL_PROBLEMS

  // A caller without a time limit also waits for the end of a temporary refusal. A replaced
  // identity is refused until the application starts another client, however.
  const keepsTrying = () =>
    options?.timeoutMs === Infinity &&
    document.isRefusedForNow &&
    document.error?.reason !== 'identity-replaced'
  const hasAnswer = () =>
    document.synced ||
    document.hasStoppedSyncing ||
    (problems.includes(document.problem) && !keepsTrying())
  await document.until('openDocument', hasAnswer, options)

  if (SPECIFIC_PROBLEMS.includes(document.problem) && document.error) {
    throw document.error
  }

  // We have a role once the verified list of members includes us. The document then opens, even if
  // some of its edits are `unverified`, and shows that problem in its status.
  if (document.role === undefined) {
    const message = invitation
      ? 'this invitation is not valid. It may have been used or cancelled, or may have expired'
      : 'this user is not a member of the document'

    throw new WaypostError('not-allowed', message, {
      hint: 'Ask an admin to add or invite the user.',
    })
  }
}
