// Decides what a client does when the edge denies its key for a room's document. Such a document
// has one key for each role, which the client requests from the application's server.
// client/documents/room-key-renewal.ts makes those requests.
//
// The client first calls `handleOutdatedRoomKey`. If that returns `request-key`, it makes the
// request, and passes the result to `handleRoomKey` or `handleRoomKeyFailure`. The *roster* is the
// document's signed list of members.

import { backoffMs } from '../core/base/backoff.ts'
import type { WaypostError } from '../core/base/errors.ts'
import type { RosterVersions } from './admission.ts'
import type { Denial } from './frames.ts'
import { DOCUMENT_RETRY_MS } from './limits.ts'

/** The pause after the first failed request for a room's key. It doubles with each failure. */
const KEY_RETRY_MS = 1_000
/** While the server keeps returning the denied key, we pause after this many requests. */
const REQUESTS_BETWEEN_PAUSES = 4

export class RoomKeyAdmission {
  /** How often we have asked for the key since we got a new one, or the edge accepted ours. */
  #keyRequestCount = 0

  /**
   * Our key for a room's document is denied or outdated. If the edge's roster is older than ours,
   * the edge is out of date rather than our key, and a writer can repair that.
   */
  handleOutdatedRoomKey(
    versions: RosterVersions,
    { isWriter, denial }: { isWriter: boolean; denial: Denial | undefined },
  ): 'upload-roster' | 'request-key' {
    const isEdgeBehind = versions.edge < versions.own
    // `wrong-role` means that our token has another role than our key, which no roster can fix.
    const needsOtherKey = denial === 'wrong-role'

    if (isEdgeBehind && isWriter && !needsOtherKey) {
      return 'upload-roster'
    }

    this.#keyRequestCount += 1
    return 'request-key'
  }

  /** The server has returned a key. A new one is always tried, as rotations may come in bursts. */
  handleRoomKey({ isNew }: { isNew: boolean }): 'try-key' | 'pause' {
    if (isNew) {
      this.#keyRequestCount = 0
      return 'try-key'
    }

    // It is the key that was denied. We try it again, but pause after every few such answers.
    const isPauseDue = this.#keyRequestCount % REQUESTS_BETWEEN_PAUSES === 0
    return isPauseDue ? 'pause' : 'try-key'
  }

  /** The request for a key has failed. Unless that is permanent, ask again after `waitMs`. */
  handleRoomKeyFailure(error: WaypostError): { isPermanent: boolean; waitMs: number } {
    const earlierRequests = this.#keyRequestCount - 1

    return {
      isPermanent: isPermanentFailure(error),
      waitMs: backoffMs(earlierRequests, KEY_RETRY_MS, DOCUMENT_RETRY_MS),
    }
  }

  /** The edge has accepted our key, and we can decrypt the document. */
  recordAdmission(): void {
    this.#keyRequestCount = 0
  }
}

function isPermanentFailure(error: WaypostError): boolean {
  if (error.reason === 'identity-replaced') {
    return true
  }

  if (error.code === 'not-allowed') {
    // Revoking a user's access invalidates the tokens issued until then, which can include one that
    // we have only just fetched. So an expired token is worth another attempt.
    return error.cause !== 'token-expired'
  }

  return error.code === 'deleted' || error.code === 'version-mismatch'
}
