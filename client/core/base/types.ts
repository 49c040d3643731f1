// How the client describes a peer or a recipient, with the functions that read those descriptions,
// and the types of `status().report`.

import { SERVER_USER_ID } from '../../../protocol/core/access/server-user.ts'
import type { Share } from '../../../protocol/core/base/traffic.ts'
import type { Algorithm, Backend } from '../../../protocol/core/crypto/suite.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { LinkQuality } from '../../../protocol/core/link/link-meter.ts'
import type { MemberAccess } from '../../../protocol/core/room/client/roster.ts'
import type { FailureReason } from '../../../protocol/core/webrtc/negotiation/types.ts'
import type { DeclineReason } from '../../../protocol/core/wire/frame-registry.ts'
import type { ByteStream, Contact, HandleState, IdentitySecret, To, Via } from '../api.ts'
import type { FailureCounts } from './failures.ts'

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

// ---- status().report ----------------------------------------------------------------------------

/** The state of the direct connection to a peer, with the reason if it failed. */
export type DirectStatus =
  | { readonly state: 'idle' | 'attempting' }
  /**
   * `turnServer` is set if the connection goes through TURN. Its value is the host of the server
   * that the peers have chosen, or `any` if they have not chosen one.
   */
  | { readonly state: 'open'; readonly turnServer?: string; readonly reason?: 'relay-better' }
  | { readonly state: 'failed'; readonly reason: FailureReason; readonly retryInMs: number }
  /** The peer does not want a direct connection. */
  | { readonly state: 'declined'; readonly reason: DeclineReason }
  /** This client does not use direct connections. */
  | { readonly state: 'off'; readonly reason: DeclineReason }

export interface LinkStatus extends LinkQuality {
  readonly peer: PeerId
  readonly connectionId: string
  readonly via: LinkVia | undefined
  readonly direct: DirectStatus
  readonly roundTripMs: { readonly direct: number | undefined; readonly relay: number | undefined }
  readonly waitingMessages: number
  readonly unacknowledgedBytes: number
  /** Number of open streams, whichever side opened them. */
  readonly streams: number
  /** True if only features use the link: the application shares no room with the peer. */
  readonly isOfFeature: boolean
}

export interface RoomStatus {
  readonly name: string
  readonly state: HandleState
  /** Number of other endpoints. */
  readonly peers: number
  /**
   * Bytes that are waiting to be sent, because of the edge's rate limits or because the socket is
   * reconnecting.
   */
  readonly waitingBytes: number
}

/**
 * The state of our credentials for TURN servers, which relay traffic when NATs prevent a direct
 * connection.
 */
export interface TurnStatus {
  /**
   * `idle`: no connection currently needs credentials. `failed`: the last request failed and will
   * be retried.
   */
  readonly state: 'idle' | 'requesting' | 'valid' | 'failed'
  readonly expiresInMs: number | undefined
  /** The number of credential requests that have succeeded, and that have failed. */
  readonly successes: number
  readonly failures: number
}

export interface EdgeStatus {
  readonly url: string
  /**
   * `untried`: not tested yet. `suspect`: a connection failed, and a health check is in progress.
   * `failed`: out of use, but checked periodically. `recovering`: answering again, but not back in
   * use yet.
   */
  readonly state: 'untried' | 'healthy' | 'suspect' | 'failed' | 'recovering'
  readonly inUse: boolean
  /**
   * True if the edge was discovered through another edge or a peer, rather than configured by the
   * application.
   */
  readonly discovered: boolean
}

/**
 * The status of all features. Each feature adds its field to this interface by declaration merging.
 */
// biome-ignore lint/suspicious/noEmptyInterface: features add their fields by declaration merging
export interface FeatureStatus {}

export interface ClientReport extends FeatureStatus {
  readonly version: string
  readonly id: PeerId
  /** The URL of the edge in use. */
  readonly edge: string
  /** Undefined while the client knows only one edge. */
  readonly edges: readonly EdgeStatus[] | undefined
  readonly network: string
  /** Undefined if the edge offers no TURN servers, or if no direct connection has been tried. */
  readonly turn: TurnStatus | undefined
  readonly rooms: readonly RoomStatus[]
  readonly links: readonly LinkStatus[]
  /**
   * How each algorithm is implemented: natively by the platform, in JavaScript, or by a mix of
   * both.
   */
  readonly crypto: Readonly<Record<Algorithm, Backend>>
  /** Errors in background work, by activity. Undefined if nothing has failed. */
  readonly failures: FailureCounts | undefined
  /** How many incoming messages were dropped, by reason. */
  readonly drops: Readonly<Record<string, number>>
}
