// What the client calls in the code that a page loads only if it needs it: the optional features,
// and the reports to the edge. The core imports neither, so it knows only these interfaces.
//
// A *link* is the connection to one *endpoint* of a peer, such as a browser tab.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { KnownMember, Roster } from '../../protocol/core/room/client/roster.ts'
import type { Receipt, To, Via } from './api.ts'
import type { Endpoint } from './base/endpoint.ts'
import type { FeatureStatus } from './base/status-report.ts'
import type { Extensions } from './extensions.ts'
import type { Handling } from './link/handling.ts'
import type { PeerLink } from './link/peer-link.ts'

/** The room that lists a member. */
export interface ListingRoom {
  readonly name: string
  readonly machine: { readonly roster: Roster }
}

/** All features of one client. host/feature-registry.ts implements it. */
export interface ClientFeatures {
  /** What the features have plugged into the core. */
  readonly extensions: Extensions
  readonly status: FeatureStatus

  /** Tells the features what the application sends with `waypost.channel()`. */
  readonly onSend: SendListener
  /** Passes a message to its feature. Returns false if the feature counts as absent. */
  receive(from: Endpoint, message: Uint8Array): boolean
  /** Handles an endpoint's notice that it has not opened the feature to which we wrote. */
  receiveAbsenceNotice(from: Endpoint, message: Uint8Array): void
  /**
   * Buffers an application's message whose sender is in none of the application's rooms. It is
   * delivered if the sender joins one soon. Otherwise, it is rejected through `handling`.
   */
  holdUntilJoined(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void
  /** Called when a link has switched between direct and relayed, or has gained or lost its path. */
  pathChanged(link: PeerLink): void

  /**
   * Takes away the member's user id and rights if its key is not that user's, and restores them
   * once it is. Call this before trusting `member.access`.
   */
  verifyMember(room: ListingRoom, member: KnownMember): void
  /** Calls `verifyMember` for the members of all rooms. */
  verifyAllMembers(): void
  /** Updates the application's `room.unapproved` after this member has arrived or departed. */
  updateUnapproved(roomName: string, member: KnownMember): void
  /** Called when the members of one of the application's rooms have changed. */
  membersChanged(): void

  /**
   * Called when the client starts closing. `error` is set unless the application asked for that.
   */
  abort(error?: WaypostError): void
  /** Resolves when all features have saved their state. */
  close(): Promise<void>
}

/** Called for each recipient of a reliable `send()`, before its arguments have been checked. */
export type SendListener = (
  channel: string,
  message: unknown,
  to: To | undefined,
  sending: Promise<Receipt> & { readonly id: string },
) => void

/** Watches a client's links for its reports to the edge. host/report-source.ts implements it. */
export interface Monitor {
  pathChanged(link: PeerLink): void
  /** Records the link's round-trip time and queue. `hasFailed` also counts a failed message. */
  sampleLink(link: LinkSample, hasFailed?: boolean): void
}

export type LinkSample = Pick<PeerLink, 'roundTripMs' | 'waitingMessages'>
