// Decides what a document accepts from a peer. The peer may be a modified client, so we enforce the
// same rules as the edge. They depend on the rights in the peer's token, and on its role in the
// *roster*, the document's signed list of members.

import { type LogEntry, needsSendRight } from '../../protocol/documents/entry.ts'
import { invitationExpiresAtMs } from '../../protocol/documents/roster-slot.ts'
import type { Role } from './api.ts'
import type { Membership } from './membership.ts'
import { hasRight, isOtherTabs, type SyncPeer } from './sync-peer.ts'

export class PeerRules {
  /**
   * Set while our roster conflicts with the edge's. It may then list members that have been
   * removed, so we sync only with our own tabs.
   */
  isRosterInDoubt = false
  readonly #membership: Membership
  readonly #dateMs: () => number

  constructor(membership: Membership, dateMs: () => number) {
    this.#membership = membership
    this.#dateMs = dateMs
  }

  /** If this is false, we neither send the peer anything nor accept anything from it. */
  maySyncWith(peer: SyncPeer): boolean {
    const areRightsKnown = peer.deniedRights() !== undefined
    const isSuspended = this.isRosterInDoubt && !isOtherTabs(peer)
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
    // An entry from a peer is provisional until the edge confirms it. A deletion erases this
    // device's copy, which cannot be undone, so we accept it only from the edge.
    if (entry.kind === 'delete') {
      return false
    }

    // An admin's entry can remove members, which is final as soon as we accept it. It might come
    // from a device that the admin has since removed, whose entries the edge refuses. So we take
    // such entries from a peer only while we cannot reach the edge, or if it is one of our tabs.
    const isAdminEntry = needsSendRight(entry)
    if (isAdminEntry) {
      const mayBypassEdge = isOffline || isOtherTabs(peer)
      return mayBypassEdge && hasRight(peer, 'send')
    }

    // That leaves the entries that members sign for themselves. A `join` must use an unexpired
    // invitation, unless an admin passes it on.
    const invitation = this.#membership.roster.signerOf(entry)?.invitation
    const isFromAdmin = this.maySyncWith(peer) && this.#listedRole(peer) === 'admin'
    if (invitation === undefined || isFromAdmin) {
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
