// The types of `status().report`, the detailed description of a client that goes into a bug report,
// and the counts of failures in it. ../../runtime/client.ts builds the report.

import type { Algorithm, Backend } from '../../../protocol/core/crypto/suite.ts'
import type { LinkQuality } from '../../../protocol/core/link/link-meter.ts'
import type { FailureReason } from '../../../protocol/core/webrtc/negotiation/machine.ts'
import type { DeclineReason } from '../../../protocol/core/wire/frame-registry.ts'
import type { HandleState } from '../api.ts'
import type { LinkVia, PeerId } from './endpoint.ts'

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
  /** Number of further direct connections that are open for a large transfer. */
  readonly extraConnections: number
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
   * `idle`: no connection currently needs credentials. `failed`: the last request failed, and the
   * next connection will try again.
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

type FailureCounts = Readonly<Record<string, { readonly count: number; readonly last: string }>>

/** Counts errors in background work, because no caller is waiting to receive them. */
export class Failures {
  /**
   * The number of failures and the latest error for each activity. Undefined if nothing has failed.
   */
  counts: FailureCounts | undefined
  #isClosed = false

  /** Returns an error handler that counts failures under the name of this activity. */
  reporter(activity: string): (error: unknown) => undefined {
    return (error) => {
      if (!this.#isClosed) {
        const count = (this.counts?.[activity]?.count ?? 0) + 1
        this.counts = { ...this.counts, [activity]: { count, last: String(error) } }
      }
    }
  }

  /** Stops counting, because the work that a closing client interrupts has not failed. */
  close(): void {
    this.#isClosed = true
  }
}
