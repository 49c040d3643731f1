// Reads the option `to`, with which the application names a recipient. That is a peer id, a peer
// object such as an entry of `room.peers`, or `{ userId }`.

import type { To } from '../api.ts'
import type { Endpoint, PeerId } from './endpoint.ts'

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
