// Decides how a client gets into a document that lists its members: which access key it presents to
// the edge, what it does when that key is denied, and when it gives up.
// client/documents/log-admission.ts acts on the answers.
//
// A client may hold several keys: its own, an invitation's, and those of the *former* identities
// that its user has replaced. The *roster* is the document's signed list of members.

import type { Denial, RequestResult } from './frames.ts'

export interface HeldKeys<Key> {
  readonly self: Key
  readonly invitation: Key | undefined
  readonly former: readonly Key[]
}

/** How many entries the edge's roster has, and how many ours has. */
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
  /** No key is left. The user was a member once, and has been removed. */
  | 'removed'
  /** No key is left. The user has never been a member, so the edge knows none of them. */
  | 'refused'

export class MemberAdmission {
  #presenting: 'identity' | 'invitation' = 'identity'
  /** Why the edge has denied each identity's key on this connection, in the order of our tries. */
  #denials: (Denial | undefined)[] = []

  get usesInvitation(): boolean {
    return this.#presenting === 'invitation'
  }

  /** Each connection tries the identities' keys from the beginning. */
  startConnection(): void {
    this.#denials = []
  }

  /** Returns the key to present next. */
  chooseKey<Key>(keys: HeldKeys<Key>): Key {
    if (this.usesInvitation && keys.invitation !== undefined) {
      return keys.invitation
    }

    return this.#untriedIdentityKeys(keys)[0] ?? keys.self
  }

  /** The edge has denied the chosen key. `denial` is undefined if its code is new to us. */
  handleDenial(
    denial: Denial | undefined,
    versions: RosterVersions,
    keys: HeldKeys<unknown>,
  ): AfterDenial {
    if (versions.edge < versions.own) {
      return 'upload-roster'
    }

    if (keys.invitation !== undefined) {
      return this.#handleDenialWhileInvited()
    }

    this.#denials.push(denial)
    if (this.#untriedIdentityKeys(keys).length > 0) {
      return 'try-next-key'
    }

    if (denial === 'replaced') {
      return 'replaced'
    }

    // `unknown` means that the key was never in the roster.
    const wasNeverMember = this.#denials.every((reason) => reason === 'unknown')
    return wasNeverMember ? 'refused' : 'removed'
  }

  /**
   * The edge has answered the roster entry that redeems our invitation. `result` is undefined if we
   * could not make that entry, because the roster no longer offers the invitation.
   */
  handleJoinResult(
    result: RequestResult | undefined,
  ): 'read-again' | 'discard-invitation' | 'quota' {
    switch (result) {
      // We are a member now, and read the document with our own key.
      case 'ok':
        this.#presenting = 'identity'
        return 'read-again'

      // The roster has changed. We read the rest of it with the invitation, and join then.
      case 'stale':
        return 'read-again'

      case 'quota':
        return 'quota'

      default:
        this.#presenting = 'identity'
        return 'discard-invitation'
    }
  }

  /**
   * We try our own key, then the invitation, and then our own key again. Another tab may use the
   * invitation at any time, which makes our own key valid.
   */
  #handleDenialWhileInvited(): AfterDenial {
    if (this.#presenting === 'identity') {
      this.#presenting = 'invitation'
      return 'try-next-key'
    }

    this.#presenting = 'identity'
    return 'discard-invitation'
  }

  /**
   * Our own key comes first, and again last, because another tab may move a former identity's
   * membership to it while we try those.
   */
  #untriedIdentityKeys<Key>({ self, former }: HeldKeys<Key>): Key[] {
    const secondTry = former.length > 0 ? [self] : []
    const keysInOrder = [self, ...former, ...secondTry]

    // Each key that we have tried has left one denial.
    const triedCount = this.#denials.length
    return keysInOrder.slice(triedCount)
  }
}
