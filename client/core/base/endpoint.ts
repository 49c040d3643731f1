// Describes the other end of a link. A peer can run several clients at once, and each of them is an
// *endpoint*.

import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { MemberAccess } from '../../../protocol/core/room/client/roster.ts'
import type { Contact, Via } from '../api.ts'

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
