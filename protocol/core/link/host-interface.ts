// The inputs and effects of a link (machine.ts), the reliable connection between two endpoints.
//
// The *host* is the code that runs the link's state machine (client/core/link/peer-link.ts). It
// encrypts frames and carries them over a *path*: a direct connection or the relay.
// Messages travel on *lanes*, each with its own order and flow-control window. A side that has lost
// its state starts a new *epoch*, in which it numbers its fragments from 0 again.

import type { DropReason } from '../base/drops.ts'
import type { Priority, PrioritySettings } from '../base/priority-queue.ts'
import type { PathName } from '../base/traffic.ts'
import type { Rejection } from '../wire/frame-registry.ts'
import type { Lane } from '../wire/frames.ts'
import type { PathHealth } from './path-health.ts'
import type { Acknowledgement } from './receiver.ts'
import type { Gate } from './sender.ts'

/**
 * The WebRTC data channels of a direct path, which have nothing to do with the application's named
 * channels. `gossip` is unreliable, and carries datagrams. Streams use `bulk`, so that they do not
 * delay everything else, which uses `control`.
 */
export type PathChannel = 'control' | 'bulk' | 'gossip'

export type LinkInput =
  /** Queues a reliable message. Its outcome is reported with the same `token`. */
  | {
      readonly kind: 'send'
      readonly token: number
      readonly lane: Lane
      readonly data: Uint8Array
      readonly deadlineMs: number
      readonly priority?: Priority
      readonly gate?: Gate | undefined
    }
  | { readonly kind: 'cancel'; readonly token: number }
  /** Sends unreliable data. */
  | { readonly kind: 'datagram'; readonly data: Uint8Array }
  /** A decrypted frame has arrived from the peer. */
  | { readonly kind: 'frame'; readonly path: PathName; readonly bytes: Uint8Array }
  /**
   * The relay can now carry frames. If the link's handshake has measured a round trip,
   * `roundTripMs` sets the first retransmission timeout of the messages that were queued during
   * that handshake.
   */
  | { readonly kind: 'pathUp'; readonly path: 'relay'; readonly roundTripMs?: number | undefined }
  /**
   * `health` monitors the direct path. The host creates it and passes it in, so that the monitoring
   * code is downloaded only when a link first gets a direct path.
   */
  | { readonly kind: 'pathUp'; readonly path: 'direct'; readonly health: PathHealth }
  | { readonly kind: 'pathDown'; readonly path: PathName }
  /**
   * The host's decision about a received message. The application will get the message unless
   * `rejection` is set.
   */
  | {
      readonly kind: 'verdict'
      readonly ticket: Ticket
      readonly rejection?: Rejection | undefined
    }
  /** The application has consumed a message of this size. */
  | { readonly kind: 'consumed'; readonly lane: Lane; readonly bytes: number }
  /** Gives up on all messages that are queued or unacknowledged. */
  | { readonly kind: 'abandon' }
  | { readonly kind: 'wake' }

export type LinkEffect =
  /** Send a frame to the peer. */
  | {
      readonly kind: 'transmit'
      readonly path: PathName
      readonly channel: PathChannel
      /** The frame's bytes in several parts, to avoid a copy. */
      readonly frame: readonly Uint8Array[]
    }
  /**
   * A whole message has arrived. The host passes `ticket` back in its `verdict` input, to say which
   * message it is accepting or rejecting.
   */
  | {
      readonly kind: 'deliver'
      readonly lane: Lane
      readonly data: Uint8Array
      readonly via: PathName
      readonly ticket: Ticket
    }
  | { readonly kind: 'deliverDatagram'; readonly data: Uint8Array; readonly via: PathName }
  | {
      readonly kind: 'settled'
      readonly token: number
      readonly outcome: 'acknowledged'
      readonly via: PathName
    }
  | { readonly kind: 'settled'; readonly token: number; readonly outcome: 'timeout' | 'abandoned' }
  /** The peer has received our message, but will not deliver it to its application. */
  | { readonly kind: 'rejected'; readonly token: number; readonly reason: Rejection }
  /** The value of `isDirectAlive` has changed. */
  | { readonly kind: 'directChanged' }
  | { readonly kind: 'pathChanged'; readonly path: PathName | undefined }
  /** The direct path is open but unresponsive, and may need an ICE restart. */
  | { readonly kind: 'directSilent' }
  /**
   * Messages on the relay have been unacknowledged for a long time, so the peer may be unable to
   * decrypt them.
   */
  | { readonly kind: 'unanswered' }
  /** The direct path has started or resumed working. */
  | { readonly kind: 'directResponsive' }
  | { readonly kind: 'drop'; readonly reason: DropReason }

/** Identifies a received message. */
export interface Ticket {
  readonly lane: Lane
  readonly epoch: number
  readonly seq: number
}

/**
 * The position up to which a link has received each lane. If the link is later recreated,
 * the new link uses this position to discard duplicates that the peer resends.
 */
export interface ReadPosition {
  readonly epoch: number
  readonly lanes: Readonly<Record<Lane, Acknowledgement | undefined>>
}

export interface LinkOptions {
  /**
   * If true, messages on the `messages` and `replies` lanes are acknowledged only after the host's
   * `verdict`.
   */
  readonly needsVerdicts?: boolean
  /** Where an earlier link to the same peer stopped receiving. */
  readonly resumeAt?: ReadPosition | undefined
  readonly settings?: PrioritySettings
}
