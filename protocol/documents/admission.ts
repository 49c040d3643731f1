// Decides how a client gets into a document: which access key it presents to the edge, what it does
// when that key is denied, and when it gives up. client/documents/log-admission.ts acts on the
// answers.
//
// A client may hold several keys: its own, an invitation's, and those of the *former* identities
// that its user has replaced. A room's document instead has one key for each role, which the client
// requests from the application's server. The *roster* is the document's signed list of members,
// and its *version* is its number of entries.

import { backoffMs } from '../core/base/backoff.ts'
import type { WaypostError } from '../core/base/errors.ts'
import type { Denial, RequestResult } from './frames.ts'
import { DOCUMENT_RETRY_MS } from './limits.ts'

/** The pause after the first failed request for a room's key. It doubles with each failure. */
const KEY_RETRY_MS = 1_000
/** If the server returns the denied key this many times in a row, we pause before asking again. */
const SAME_KEY_ANSWERS_MAX = 4

export interface HeldKeys<Key> {
  readonly self: Key
  readonly invitation: Key | undefined
  readonly former: readonly Key[]
}

export interface RosterVersions {
  readonly edge: number
  readonly own: number
}

export type AfterDenial =
  /** The edge cannot know our key yet, because the document is new or the edge has lost data. */
  | 'upload-roster'
  | 'try-next-key'
  /** The invitation is not valid. Forget it, and try the next key. */
  | 'discard-invitation'
  /** No key is left. The user is still a member, but under a newer identity than ours. */
  | 'replaced'
  /** No key is left, and one of them has been a member's. */
  | 'removed'
  /** No key is left, and the edge knows none of them. */
  | 'refused'

export class Admission {
  #usesInvitation = false
  /** Why the edge has denied each identity's key on this connection, in the order of our tries. */
  #denials: (Denial | undefined)[] = []
  /** How often we have asked for a room's key since we got a new one, or the edge accepted ours. */
  #keyRequestCount = 0

  // ---- a document with a member list ------------------------------------------------------------

  /** True while this client presents its invitation instead of an identity's key. */
  get usesInvitation(): boolean {
    return this.#usesInvitation
  }

  /** Each connection tries the identities' keys from the beginning. */
  startConnection(): void {
    this.#denials = []
  }

  /**
   * Returns the key to present. Without an invitation, we try our own key, then each former
   * identity's, and finally our own once more.
   */
  chooseKey<Key>({ self, invitation, former }: HeldKeys<Key>): Key {
    if (this.#usesInvitation && invitation !== undefined) {
      return invitation
    }

    const identitiesInOrder = [self, ...former]
    return identitiesInOrder[this.#denials.length] ?? self
  }

  /** The edge has denied the chosen key. `denial` is undefined if we do not know its reason. */
  handleDenial(
    denial: Denial | undefined,
    versions: RosterVersions,
    { invitation, former }: HeldKeys<unknown>,
  ): AfterDenial {
    if (versions.edge < versions.own) {
      return 'upload-roster'
    }

    // With an invitation, we try our own key, then the invitation, and then our own key again.
    // Another tab may use the invitation at any time, which makes our own key valid.
    if (invitation !== undefined) {
      const wasInvitationDenied = this.#usesInvitation
      this.#usesInvitation = !wasInvitationDenied
      return wasInvitationDenied ? 'discard-invitation' : 'try-next-key'
    }

    this.#denials.push(denial)

    // One try for each former identity, with our own key before and after them.
    const triesMax = former.length === 0 ? 1 : former.length + 2
    if (this.#denials.length < triesMax) {
      return 'try-next-key'
    }

    if (denial === 'replaced') {
      return 'replaced'
    }

    const wasMember = this.#denials.some((reason) => reason !== 'unknown')
    return wasMember ? 'removed' : 'refused'
  }

  /**
   * The edge has answered the entry with which we use our invitation. `result` is undefined if the
   * roster no longer offers the invitation.
   */
  handleJoinResult(
    result: RequestResult | undefined,
  ): 'read-again' | 'discard-invitation' | 'quota' {
    if (result === 'quota') {
      return 'quota'
    }

    // The roster has changed. We read the rest of it with the invitation, and join then.
    if (result === 'stale') {
      return 'read-again'
    }

    this.#usesInvitation = false
    return result === 'ok' ? 'read-again' : 'discard-invitation'
  }

  // ---- a room's document ------------------------------------------------------------------------

  /**
   * Our key for a room's document is denied or outdated. If the edge's roster is older than ours,
   * the edge is out of date rather than our key, and a writer can repair that.
   */
  handleOutdatedRoomKey(
    versions: RosterVersions,
    { isWriter, denial }: { isWriter: boolean; denial: Denial | undefined },
  ): 'upload-roster' | 'request-key' {
    if (versions.edge < versions.own && isWriter && denial !== 'wrong-role') {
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
    const isPauseDue = this.#keyRequestCount % SAME_KEY_ANSWERS_MAX === 0
    return isPauseDue ? 'pause' : 'try-key'
  }

  /** The request for a key has failed. Unless that is permanent, ask again after `waitMs`. */
  handleRoomKeyFailure(error: WaypostError): { isPermanent: boolean; waitMs: number } {
    // Revoking a user's access invalidates the tokens issued until then, which can include one that
    // we have only just fetched. So `token-expired` is worth another attempt.
    const isRefused = error.code === 'not-allowed' && error.cause !== 'token-expired'
    const isUnavailable = error.code === 'deleted' || error.code === 'version-mismatch'

    return {
      isPermanent: isRefused || isUnavailable || error.reason === 'identity-replaced',
      waitMs: backoffMs(this.#keyRequestCount - 1, KEY_RETRY_MS, DOCUMENT_RETRY_MS),
    }
  }

  /** The edge has accepted our key, and we can decrypt the document. */
  recordAdmission(): void {
    this.#keyRequestCount = 0
  }
}
