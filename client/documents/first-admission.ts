// Decides whether opening a document has to wait for the edge, and turns the edge's refusal into
// the error of `openDocument()`.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { CallOptions } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import type { Membership } from './membership.ts'
import { ACCESS_PROBLEMS } from './problems.ts'
import type { SyncedDocument } from './synced-document.ts'

/**
 * True if the list of members that this device has stored includes us. The users of a room's
 * document share a key instead of being listed. For them any stored copy is enough, because that
 * key may merely have been replaced.
 */
export function canOpenOffline({ group, roster, slot }: Membership): boolean {
  const usesRoomKey = group !== undefined
  const hasStoredCopy = roster.version > 0
  const isListedMember = slot !== undefined

  return usesRoomKey ? hasStoredCopy : isListedMember
}

/** Waits for the edge to admit a client that is new to the document, and rejects if it does not. */
export async function waitForAdmission(
  document: SyncedDocument,
  { invitation }: DocumentAccess,
  limits?: CallOptions,
): Promise<void> {
  // `unverified` means that the edge has sent something that we cannot verify or decrypt.
  const isRefused = () =>
    ACCESS_PROBLEMS.includes(document.problem) || document.problem === 'unverified'
  await document.until('openDocument', () => document.synced || isRefused(), limits)

  // For these problems the document's own error says more than "not a member" would.
  const { problem } = document
  const hasSpecificCause = problem === 'deleted' || problem === 'refused' || problem === 'quota'
  if (hasSpecificCause && document.error) {
    throw document.error
  }

  if (document.role === undefined) {
    const message = invitation
      ? 'this invitation is not valid. It may have been used or cancelled, or may have expired'
      : 'this user is not a member of the document'

    throw new WaypostError('not-allowed', message, {
      hint: 'Ask an admin to add or invite the user. Open a password-protected document by its name and password.',
    })
  }
}
