// The types of `waypost/experimental/peer`.

import type { NodeOptions } from '../../features/node/index.ts'
import type { Closable, PeerId, ReadyWaypost } from '../../host/index.ts'
import type { PrivateRoutesOptions } from '../private/index.ts'

/**
 * Options of an always-on peer. `identity` defaults to 'peer', so the peer keeps its id across
 * restarts.
 */
export interface PeerOptions extends Omit<NodeOptions, 'edge'> {
  /** Rooms that the peer stays in. */
  readonly rooms?: readonly string[]
  /** Topics whose messages the peer forwards. */
  readonly topics?: readonly string[]
  /** The password of all listed rooms and topics. */
  readonly password?: string
  /**
   * Documents to store and keep in sync, as invite URLs from `members.invite('read')`. The peer can
   * read these documents.
   */
  readonly documents?: readonly string[]
  /** CIDs of the content that the peer stores and provides. */
  readonly content?: readonly string[]
  /** Peers that are allowed to send a `KeepRequest`. */
  readonly admins?: readonly PeerId[]
  /**
   * Relays encrypted traffic between neighbours that cannot reach each other directly. Default:
   * false.
   */
  readonly relay?: boolean
  /**
   * Acts as a hop for private routes. Pass the name of a layer, or `true` to let the edge choose
   * the layer. Default: false.
   */
  readonly hop?: PrivateRoutesOptions['hop']
  /**
   * Bandwidth limits for topics, content and relayed traffic. Default: 10,000 for uploads, and
   * unlimited for downloads.
   */
  readonly uploadKbps?: number
  readonly downloadKbps?: number
  /** Total megabytes of documents and content that the peer will store. Default: 1,000. */
  readonly diskMb?: number
  /** Receives a line of text for each event. */
  log?(line: string): void
}

/**
 * A message on the 'keep' channel that asks the peer to store a document or content. The request
 * survives restarts. `keep: false` cancels an earlier request.
 */
export type KeepRequest = ({ readonly document: string } | { readonly content: string }) & {
  readonly keep?: boolean
}

/** A running always-on peer, as returned by `startPeer()`. */
export interface AlwaysOnPeer extends Closable {
  readonly waypost: ReadyWaypost
  readonly tasks: readonly TaskStatus[]
}

/** The state of one of an always-on peer's tasks, such as keeping a document in sync. */
export interface TaskStatus {
  readonly kind: 'room' | 'topic' | 'document' | 'content' | 'hop'
  /** The task's name. For a document, this is its invite URL without the secret. */
  readonly name: string
  /** A failed task is retried automatically. */
  readonly state: 'starting' | 'active' | 'failed'
  readonly problem: string | undefined
  readonly bytes: number
}
