// Decides what a document accepts from a peer. The peer may be a modified client, so we enforce the
// same rules as the edge. They depend on the rights in the peer's token, and on its role in the
// *roster*, the document's signed list of members.

import { type LogEntry, needsSendRight } from '../../protocol/documents/entry.ts'
import { invitationExpiresAtMs } from '../../protocol/documents/roster-slot.ts'
import type { Role } from './api.ts'
import type { Membership } from './membership.ts'
import { hasRight, isOtherTabs, type SyncPeer } from './sync-peer.ts'

interface Options {
  readonly membership: Membership
  /** Returns the current date, which is used to expire invitations. */
  dateMs(): number
  /**
   * True while our roster conflicts with the edge's. It may then list members that have been
   * removed, so we sync only with our own tabs.
   */
  hasRosterConflict(): boolean
}

export class PeerRules {
  readonly #membership: Membership
  readonly #dateMs: () => number
  readonly #hasRosterConflict: () => boolean

  constructor({ membership, dateMs, hasRosterConflict }: Options) {
    this.#membership = membership
    this.#dateMs = dateMs
    this.#hasRosterConflict = hasRosterConflict
  }

  /** If this is false, we neither send the peer anything nor accept anything from it. */
  maySyncWith(peer: SyncPeer): boolean {
    const areRightsKnown = peer.deniedRights() !== undefined
    const isSuspended = this.#hasRosterConflict() && !isOtherTabs(peer)
    if (!areRightsKnown || isSuspended) {
      return false
    }

    return this.#usersShareKeys || this.#listedRole(peer) !== undefined
  }

  acceptsUpdateFrom(peer: SyncPeer): boolean {
    const isListedReader = this.#listedRole(peer) === 'read'
    return this.maySyncWith(peer) && !isListedReader && hasRight(peer, 'send')
  }

  acceptsPresenceFrom(peer: SyncPeer): boolean {
    return this.maySyncWith(peer) && hasRight(peer, 'presence')
  }

  /** `isOffline` is true while this client is disconnected from the edge. */
  acceptsRosterEntryFrom(
    peer: SyncPeer,
    entry: LogEntry,
    { isOffline }: { isOffline: boolean },
  ): boolean {
    // A deletion erases this device's copy, which cannot be undone. Only the edge may report one.
    if (entry.kind === 'delete') {
      return false
    }

    // The entries that manage the document, such as adding or removing a member, need the right to
    // send. They might come from a device that an admin has since removed, which only the edge
    // would refuse. So we take them from a peer only while we are offline, or from our own tabs.
    if (needsSendRight(entry)) {
      const mayBypassEdge = isOffline || isOtherTabs(peer)
      return mayBypassEdge && hasRight(peer, 'send')
    }

    return this.#acceptsSelfSignedEntry(peer, entry)
  }

  /**
   * Checks an entry that a member signs for itself, such as a `join`. If it is signed with an
   * invitation, that must not have expired, unless the peer that passes it on is an admin.
   */
  #acceptsSelfSignedEntry(peer: SyncPeer, entry: LogEntry): boolean {
    const invitation = this.#membership.roster.signerOf(entry)?.invitation
    const isPeerAdmin = this.maySyncWith(peer) && this.#listedRole(peer) === 'admin'
    if (invitation === undefined || isPeerAdmin) {
      return true
    }

    return this.#dateMs() <= invitationExpiresAtMs(invitation)
  }

  /**
   * True if the document has a password or belongs to a room. The roster then does not list its
   * users, and the keys that a peer encrypts with are the proof of its access.
   */
  get #usersShareKeys(): boolean {
    return this.#membership.hasPassword || this.#membership.group !== undefined
  }

  /** Returns the role with which the roster lists the peer, if it does. */
  #listedRole({ id }: SyncPeer): Role | undefined {
    const slot = this.#usersShareKeys ? undefined : this.#membership.roster.find(id)

    // The roster also lists the keys of unused invitations. These get no role, or their holders
    // could take part without ever joining, even after the invitation has expired.
    return slot?.invitation ? undefined : slot?.role
  }
}
