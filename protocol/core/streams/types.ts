// Inputs and effects of the machine for streams.

import type { DropReason } from '../base/drops.ts'
import type { StreamRefusal } from './frames.ts'

export type StreamsInput =
  /** `stream` is a number from `reserve`. */
  | { readonly kind: 'open'; readonly stream: number; readonly label: string }
  /** Do not change the bytes until `drained`, or until the stream has ended. */
  | { readonly kind: 'write'; readonly stream: number; readonly bytes: Uint8Array }
  /** The application has written everything. */
  | { readonly kind: 'end'; readonly stream: number }
  /** The application aborts its half. */
  | { readonly kind: 'reset'; readonly stream: number; readonly code: number }
  /** The application does not want to read more. */
  | { readonly kind: 'stop'; readonly stream: number; readonly code: number }
  /** The answer to `opened`, unless it is `refuse`. The peer's `end` is not confirmed before this. */
  | { readonly kind: 'accept'; readonly stream: number }
  | { readonly kind: 'refuse'; readonly stream: number; readonly reason: StreamRefusal }
  /** The application has read this many bytes. */
  | { readonly kind: 'read'; readonly stream: number; readonly bytes: number }
  | { readonly kind: 'message'; readonly message: Uint8Array }
  /** The peer acknowledged a message of the lane. */
  | { readonly kind: 'settled'; readonly token: number }
  /** The link gave up its unacknowledged messages. */
  | { readonly kind: 'abandoned' }
  | { readonly kind: 'wake' }

/** `lost`: the peer is gone, or does not know the stream. */
export type Failure =
  | { readonly why: 'reset' | 'stop'; readonly code: number }
  | { readonly why: 'refused'; readonly reason: StreamRefusal }
  | { readonly why: 'lost' | 'over-window' }

export type StreamsEffect =
  | { readonly kind: 'send'; readonly token: number; readonly message: Uint8Array }
  | { readonly kind: 'opened'; readonly stream: number; readonly label: string }
  /** The peer has accepted a stream that we opened. */
  | { readonly kind: 'accepted'; readonly stream: number }
  /** A copy, which the receiver may keep. */
  | { readonly kind: 'data'; readonly stream: number; readonly bytes: Uint8Array<ArrayBuffer> }
  /** The peer has sent everything. */
  | { readonly kind: 'ended'; readonly stream: number }
  /** Most written data was sent, so more can be written. */
  | { readonly kind: 'drained'; readonly stream: number }
  /** The peer has our whole half, with its end, and keeps it for its application. */
  | { readonly kind: 'acknowledged'; readonly stream: number }
  | {
      readonly kind: 'failed'
      readonly stream: number
      readonly half: 'sending' | 'receiving' | 'both'
      readonly failure: Failure
    }
  | { readonly kind: 'drop'; readonly reason: DropReason }
