// The inputs and effects of the machine that multiplexes the byte streams of a link (machine.ts).
//
// The machine's host (client/core/streams/link-streams.ts) passes on the application's calls, and
// carries the machine's messages over the link's `streams` lane. A stream is identified by its
// number, and has a sending and a receiving half that end separately.

import type { DropReason } from '../base/drops.ts'
import type { PathName } from '../base/traffic.ts'
import type { StreamRefusal } from './frames.ts'

export type StreamsInput =
  /** `stream` is a number from `reserveStreamId`. */
  | { readonly kind: 'open'; readonly stream: number; readonly label: string }
  /** Do not change the bytes until `drained`, or until the stream has ended. */
  | { readonly kind: 'write'; readonly stream: number; readonly bytes: Uint8Array }
  /** This many bytes are about to be written, to any stream. */
  | { readonly kind: 'expect'; readonly bytes: number }
  /** The application has finished writing. */
  | { readonly kind: 'end'; readonly stream: number }
  /** The application aborts its writing side of the stream. */
  | { readonly kind: 'reset'; readonly stream: number; readonly code: number }
  /** The application has stopped reading the stream. */
  | { readonly kind: 'stop'; readonly stream: number; readonly code: number }
  /**
   * Every `opened` effect is answered with `accept` or `refuse`. The peer's `end` is not confirmed
   * until then.
   */
  | { readonly kind: 'accept'; readonly stream: number }
  | { readonly kind: 'refuse'; readonly stream: number; readonly reason: StreamRefusal }
  /** The application has read the given number of bytes. */
  | { readonly kind: 'read'; readonly stream: number; readonly bytes: number }
  /** A message has arrived on the streams lane. */
  | { readonly kind: 'message'; readonly message: Uint8Array }
  /** The peer acknowledged a message on the streams lane, which was last sent on the path `via`. */
  | { readonly kind: 'settled'; readonly sendId: number; readonly via: PathName }
  /** That message has arrived ahead of its turn, or the link has had to send it again. */
  | { readonly kind: 'early' | 'repeated'; readonly sendId: number }
  | { readonly kind: 'connection'; readonly connection: number; readonly event: ConnectionEvent }
  /** The link has abandoned its unacknowledged messages. */
  | { readonly kind: 'abandoned' }
  /**
   * The peer must get no more data of these streams, which may have ended already. This ends
   * them as lost, and erases their data from the messages that the link may still send or resend.
   */
  | { readonly kind: 'withdraw'; readonly streams: ReadonlySet<number> }
  | { readonly kind: 'wake' }

/**
 * An extra connection has `opened`, whichever side offered it, or the peer has `used` it. It has
 * `closed` also if it could not be opened.
 */
export type ConnectionEvent = 'opened' | 'used' | 'closed'

/** `lost` means that the peer is gone, or no longer knows the stream. */
export type StreamFailure =
  | { readonly why: 'reset' | 'stop'; readonly code: number }
  | { readonly why: 'refused'; readonly reason: StreamRefusal }
  | { readonly why: 'lost' | 'over-window' }

export type StreamsEffect =
  /**
   * Send the message on the streams lane, and report `settled` with this `sendId`. Do not copy it,
   * because `withdraw` changes it in place.
   */
  | {
      readonly kind: 'send'
      readonly sendId: number
      readonly message: Uint8Array
      readonly connection: number
    }
  /** Open or close an extra connection. */
  | { readonly kind: 'connect' | 'disconnect'; readonly connection: number }
  /** The peer has opened a stream. */
  | { readonly kind: 'opened'; readonly stream: number; readonly label: string }
  /** The peer has accepted a stream that we opened. */
  | { readonly kind: 'accepted'; readonly stream: number }
  /** The bytes are a copy, which the host may keep. */
  | { readonly kind: 'data'; readonly stream: number; readonly bytes: Uint8Array<ArrayBuffer> }
  /** The peer has finished writing. */
  | { readonly kind: 'ended'; readonly stream: number }
  /** Most of the queued data has been sent, so the application can write more. */
  | { readonly kind: 'drained'; readonly stream: number }
  /**
   * The peer has received all of our data, including its end, and will deliver it to its
   * application.
   */
  | { readonly kind: 'acknowledged'; readonly stream: number }
  | {
      readonly kind: 'failed'
      readonly stream: number
      readonly half: 'sending' | 'receiving' | 'both'
      readonly failure: StreamFailure
    }
  | { readonly kind: 'drop'; readonly reason: DropReason }

export interface StreamsOptions {
  /** A non-zero number that no other machine on this link has ever used. */
  readonly instance: number
  /**
   * True for exactly one of the two peers. That peer uses even numbers for the streams that it
   * opens.
   */
  readonly usesEvenIds: boolean
}
