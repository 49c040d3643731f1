// Describes the other end of a link, and reads the option `to`, with which the application names
// it.

import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { MemberAccess } from '../../../protocol/rooms/client/roster.ts'
import type { Contact, To, Via } from '../api.ts'

export type { PeerId }

/** One running client of a peer, such as a browser tab or a Node process. */
export interface Endpoint {
  readonly id: PeerId
  /** Unique among the endpoints of all peers. It stays the same across reconnects. */
  readonly connectionId: string
  /**
   * The user and rights that the edge has assigned to this endpoint. Undefined on an open edge,
   * which lets everyone in without a token.
   */
  readonly access?: MemberAccess | undefined
}

/** Identifies an endpoint in a map. It has both ids, because an edge could lie about either. */
export function endpointKey({ id, connectionId }: Endpoint): string {
  return id + connectionId
}

/** How messages travel on a link: directly, or through the relay. A mailbox is not a link. */
export type LinkVia = Exclude<Via, 'mailbox'>

/** Returns what the application sees of an endpoint: its peer id, and any user and claims. */
export function toContact({ id, access }: Endpoint): Contact {
  if (access === undefined) {
    return { id }
  }

  return { id, userId: access.userId, claims: access.claims as Contact['claims'] }
}

// ---- recipients ---------------------------------------------------------------------------------
//
// `to` is a peer id, a peer object such as an entry of `room.peers`, or `{ userId }`.

/** At least one of `id` and `userId` is set. */
interface Recipient {
  readonly id?: PeerId
  readonly userId?: string | undefined
  /** Set if the application means one endpoint of the peer, such as a particular tab. */
  readonly connectionId?: string
}

/** Throws a TypeError unless `to` names a peer or a user. */
export function parseRecipient(to: To): Recipient {
  // A caller without types may pass anything, including null.
  const recipient = (typeof to === 'string' ? { id: to } : (to ?? {})) as Recipient
  if (typeof (recipient.id ?? recipient.userId) !== 'string') {
    throw new TypeError('`to` must be a peer, its id or { userId }')
  }

  return recipient
}

/** Advice for a caller who may have passed a user's id as if it were a peer's. */
export function adviceForUserId(text: string): string {
  return `To address a user, pass { userId: ${JSON.stringify(text)} }.`
}

/** Names a recipient in an error's message. */
export function describeRecipient(to: To): string {
  const { id, userId } = parseRecipient(to)
  return id === undefined ? `the user ${userId}` : `the peer ${id}`
}

/**
 * Returns true if the endpoint belongs to the peer in `to`, or to the user if `to` names no peer.
 */
export function belongsTo(endpoint: Endpoint, to: To): boolean {
  const { id, userId } = parseRecipient(to)
  return id === undefined ? endpoint.access?.userId === userId : endpoint.id === id
}
