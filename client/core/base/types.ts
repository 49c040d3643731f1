// How the client describes a peer or a recipient, with the functions that read those descriptions.

import { SERVER_USER_ID } from '../../../protocol/core/access/server-user.ts'
import type { Share } from '../../../protocol/core/base/traffic.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { MemberAccess } from '../../../protocol/core/room/client/roster.ts'
import type { ByteStream, Contact, IdentitySecret, To, Via } from '../api.ts'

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

/** True for the application's server, which a room lists in `servers` rather than in `peers`. */
export function isServerUser(user: Pick<Contact, 'userId'> | undefined): boolean {
  return user?.userId === SERVER_USER_ID
}

/** Returns what the application sees of an endpoint: its peer id, and any user and claims. */
export function toContact({ id, access }: Endpoint): Contact {
  if (access === undefined) {
    return { id }
  }

  return { id, userId: access.userId, claims: access.claims as Contact['claims'] }
}

/**
 * Returns the fields of a recipient, in whichever form the application named it. At least one of
 * `id` and `userId` is set.
 */
export function parseRecipient(to: To): Partial<Endpoint & Contact> {
  const recipient = (typeof to === 'string' ? { id: to } : to) as Partial<Endpoint & Contact>
  if (typeof (recipient?.id ?? recipient?.userId) !== 'string') {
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

/** How messages travel on a link: directly, or through the relay. A mailbox is not a link. */
export type LinkVia = Exclude<Via, 'mailbox'>

/**
 * Selects a persistent identity by its name, optionally with its passphrase. Only Node supports
 * `directory`.
 */
export type IdentityChoice =
  | string
  | {
      readonly name: string
      readonly passphrase?: string
      readonly secret?: IdentitySecret
      readonly directory?: string
    }

/** A stream to a peer. Its label tells the receiver what it is for. */
export interface WaypostStream extends ByteStream {
  readonly peer: PeerId
  readonly label: string
  /** The traffic class of the data that this side writes. Default: `bulk`. */
  share: Share
}
