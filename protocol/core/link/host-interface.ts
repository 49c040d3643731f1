// The inputs and effects of a link (machine.ts), the reliable connection between two endpoints.
//
// The *host* is the code that runs the link's state machine (client/core/link/peer-link.ts). It
// encrypts frames and carries them over a *path*: a direct connection or the relay.
//
// Messages travel on four *lanes*, each with its own order and flow control: `messages` and
// `replies` for the application, `streams` for its streams, and `service` for the client's own
// messages.

import type { DropReason } from '../base/drops.ts'
import type { Priority, PrioritySettings } from '../base/priority-queue.ts'
import type { PathName } from '../base/traffic.ts'
import type { Rejection } from '../wire/frame-registry.ts'
import type { Lane } from '../wire/frames.ts'
import type { PathMonitor } from './path-monitor.ts'
import type { LanePosition } from './receiver.ts'
import type { Gate } from './sender.ts'

/**
 * The WebRTC data channels of a direct path, which have nothing to do with the application's named
 * channels. `datagram` is unreliable. Streams use `bulk`, so that they do not
 * delay everything else, which uses `control`.
 */
export type PathChannel = 'control' | 'bulk' | 'datagram'

/**
 * Queues a reliable message. The host numbers it with a `sendId`, and gets exactly one `settled`
 * or `rejected` effect for that number, unless it cancels the message first.
 */
export interface SendInput {
  readonly kind: 'send'
  readonly sendId: number
  readonly lane: Lane
  readonly data: Uint8Array
  /** The time at which the message times out, if it is not acknowledged by then. */
  readonly deadlineMs: number
  readonly priority?: Priority
  /** Is asked before each piece of the message is sent, so the host can limit its rate. */
  readonly gate?: Gate | undefined
  /** The room whose content this is, by which the message can be withdrawn. */
  readonly room?: string | undefined
}

export type PathUpInput =
  /**
   * The relay can now carry frames. If the link's handshake has measured a round trip,
   * `roundTripMs` sets the first retransmission timeout of the messages that were queued during
   * that handshake.
   */
  | { readonly kind: 'pathUp'; readonly path: 'relay'; readonly roundTripMs?: number | undefined }
  /**
   * The direct path can now carry frames. The host supplies the `monitor` that chooses between the
   * paths, so that its code is downloaded only when a link first gets a direct one.
   */
  | { readonly kind: 'pathUp'; readonly path: 'direct'; readonly monitor: PathMonitor }

export type LinkInput =
  | SendInput
  /** Gives up on a message without an effect. If part of it has been sent, it may still arrive. */
  | { readonly kind: 'cancel'; readonly sendId: number }
  /** Sends unreliable data. */
  | { readonly kind: 'datagram'; readonly data: Uint8Array }
  /** A decrypted frame has arrived from the peer. */
  | { readonly kind: 'frame'; readonly path: PathName; readonly bytes: Uint8Array }
  | PathUpInput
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
  /** The application has consumed a message of this size, so the peer may send that much more. */
  | { readonly kind: 'consumed'; readonly lane: Lane; readonly bytes: number }
  /** Gives up on all messages that are queued or unacknowledged. */
  | { readonly kind: 'abandon' }
  /** The peer has lost access to these rooms, so not another byte of their messages is sent. */
  | { readonly kind: 'withdraw'; readonly rooms: readonly string[] }
  /** Send this at the machine's `wakeAtMs`, and when a `gate` has stopped holding data back. */
  | { readonly kind: 'wake' }

/**
 * A whole message has arrived. The host passes `ticket` back in its `verdict` input, to say which
 * message it is accepting or rejecting.
 */
export interface DeliverEffect {
  readonly kind: 'deliver'
  readonly lane: Lane
  readonly data: Uint8Array
  readonly via: PathName
  readonly ticket: Ticket
}

export type LinkEffect =
  /** Send a frame to the peer. */
  | {
      readonly kind: 'transmit'
      readonly path: PathName
      readonly channel: PathChannel
      /** The frame's bytes in several parts, to avoid a copy. */
      readonly frame: readonly Uint8Array[]
    }
  | DeliverEffect
  | { readonly kind: 'deliverDatagram'; readonly data: Uint8Array; readonly via: PathName }
  /** The peer has accepted our message. */
  | {
      readonly kind: 'settled'
      readonly sendId: number
      readonly outcome: 'acknowledged'
      readonly via: PathName
    }
  /** We have given up on our message, which may or may not have arrived. */
  | {
      readonly kind: 'settled'
      readonly sendId: number
      readonly outcome: 'timeout' | 'abandoned' | 'withdrawn'
    }
  /** The peer has received our message, but will not deliver it to its application. */
  | { readonly kind: 'rejected'; readonly sendId: number; readonly reason: Rejection }
  /** Messages take this path from now on. It is undefined if neither is up, so that they wait. */
  | { readonly kind: 'pathChanged'; readonly path: PathName | undefined }
  /**
   * Messages on the relay have been unacknowledged for a long time, so the peer may be unable to
   * decrypt them.
   */
  | { readonly kind: 'unanswered' }
  /** An acknowledgement is late, so we are resending. The peer may have frozen. */
  | { readonly kind: 'overdue' }
  /** Reports that we have ignored a frame, so that the host can count it. */
  | { readonly kind: 'drop'; readonly reason: DropReason }
  | DirectPathEffect

/** The first two steer the repair of the direct path. The last is for whoever shows its state. */
type DirectPathEffect =
  /** The path is open but has stopped responding, and may need an ICE restart. */
  | { readonly kind: 'directSilent' }
  /** The first frame has arrived since the path opened or went silent. */
  | { readonly kind: 'directResponsive' }
  /**
   * The machine's `isDirectAlive` has changed: the path opened, closed, went silent or recovered.
   */
  | { readonly kind: 'directChanged' }

/**
 * Identifies a received message by its sequence number. The peer numbers each lane from 0 again
 * when it has lost its state, and then uses a higher `epoch`.
 */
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
  readonly lanes: Readonly<Record<Lane, LanePosition | undefined>>
}

export interface LinkOptions {
  /**
   * If true, messages on the `messages` and `replies` lanes are acknowledged only after the host's
   * `verdict`.
   */
  readonly needsVerdicts?: boolean
  /** Where an earlier link to the same peer stopped receiving. */
  readonly resumeAt?: ReadPosition | undefined
  /** How strongly the queues favour messages of a higher priority. */
  readonly settings?: PrioritySettings
}
