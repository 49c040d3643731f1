// The types of `waypost/peer`.

import type { Closable, PeerId, Waypost } from '../../core/index.ts'
import type { PrivateRoutesOptions } from '../../private/index.ts'
import type { NodeOptions } from '../index.ts'

/** `identity` is 'peer' by default, so the id stays the same. */
export interface PeerOptions extends NodeOptions {
  /** Rooms in which the peer is a member. */
  readonly rooms?: readonly string[]
  /** Topics whose messages it passes on. */
  readonly topics?: readonly string[]
  /** The password of all listed rooms and topics. */
  readonly password?: string
  /** Links from `members.invite('read')`. The peer can read these documents. */
  readonly documents?: readonly string[]
  /** CIDs that it stores and provides. */
  readonly content?: readonly string[]
  /** Peers that may send it a `KeepRequest`. */
  readonly admins?: readonly PeerId[]
  /** Passes on the encrypted traffic of two neighbours that have no other path. Default: false. */
  readonly relay?: boolean
  /** Forwards the cells of private routes: in this layer, or with `true` in one that the edge chooses. Default: false. */
  readonly hop?: PrivateRoutesOptions['hop']
  /** Limits for topics, content and relayed traffic. Default: 10,000 up, no limit down. */
  readonly uploadKbps?: number
  readonly downloadKbps?: number
  /** The peer accepts no document or content above this many megabytes in all. Default: 1,000. */
  readonly diskMb?: number
  /** Gets a line for each event. */
  log?(line: string): void
}

/** A message on the channel 'keep'. The peer remembers it across restarts. `keep: false` takes it back. */
export type KeepRequest = ({ readonly document: string } | { readonly content: string }) & {
  readonly keep?: boolean
}

export interface AlwaysOnPeer extends Closable {
  readonly waypost: Waypost
  readonly duties: readonly DutyStatus[]
}

export interface DutyStatus {
  readonly kind: 'room' | 'topic' | 'document' | 'content' | 'hop'
  /** Of a document: its link without the secret. */
  readonly name: string
  /** A duty that failed is tried again. */
  readonly state: 'starting' | 'active' | 'failed'
  readonly problem: string | undefined
  readonly bytes: number
}
