// Turns the failures of syncing a document into the problems and errors that the application sees.
//
// A *problem* is the code for why a document cannot sync or save (problems.ts). A *refusal* is an
// error that ends the connection, together with whether a later attempt may succeed.

import { WireError } from '../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { RequestResult } from '../../protocol/documents/frames.ts'
import type { Refusal, SyncProblem } from '../../protocol/documents/sync-state.ts'
import { SyncFailure } from './log-connection.ts'

/** Returns the problem behind a failed sync task, or undefined if reconnecting is enough. */
export function toProblem(error: unknown): SyncProblem | undefined {
  if (error instanceof SyncFailure) {
    return error.problem
  }

  if (!(error instanceof WireError)) {
    return 'internal'
  }

  return error.problem === 'unknown-type' ? 'version-mismatch' : 'unverified'
}

/** The document's list of members, its *roster*, should include the keys that let us read it. */
export function missingKeysRefusal(): Refusal {
  const message = "the edge sent the roster without this member's keys"
  const hint = 'They come back when a member who has them opens the document.'
  return { error: new WaypostError('unverified', message, { hint }), isPermanent: false }
}

export function deniedKeyRefusal(): Refusal {
  const message = "the edge denies the key that the application's server has for this room"
  const hint = 'After a restore from a backup, this ends when a writer opens the document.'
  return { error: new WaypostError('unverified', message, { hint }), isPermanent: false }
}

/** The user has switched to a new identity, and this device still has the old one. */
export function replacedRefusal(): Refusal {
  const error = new WaypostError(
    'identity-conflict',
    'this membership has moved to another identity',
    {
      reason: 'identity-replaced',
      hint: 'Call `replaceIdentity` with the new secret on this device. If the user has not replaced the identity, ask an admin for help.',
    },
  )

  return { error, isPermanent: false }
}

/** `quota` is about a quota of the whole edge, and `over-quota` about this document's size. */
export function refusedChangeError(result: RequestResult | undefined): WaypostError {
  if (result === 'quota') {
    return new WaypostError(result, 'the edge cannot store the change, because a quota is used up')
  }

  if (result === 'over-quota') {
    return new WaypostError('too-large', 'the document is full', {
      hint: 'Raise DOCUMENT_BYTES_MAX at the edge.',
    })
  }

  return new WaypostError('not-allowed', 'the edge refused the change')
}
