// Defines `Handling`, which accompanies each received message. Through it, the code that delivers
// the message reports two things to the transport, such as a link or mail. The first is its
// verdict. The second is that the message is *finished*, so that it no longer counts against what
// the sender may have in flight.

import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'

/** Each method may be called several times. Only the first verdict counts. */
export interface Handling {
  /**
   * True if the transport stores the message until `finish` is called, and limits that storage
   * itself. The channel then does not count the message against its buffer limits.
   */
  readonly isStored?: boolean
  /**
   * Called if the message has to wait because its channel has no listener yet. While it waits, the
   * transport can call `withdraw` to take it back.
   */
  onNoListener?(withdraw: () => void): void
  /** The application will get the message, so it can be acknowledged to the sender. */
  accept(): void
  /** The application will not get the message, so it is finished, and the sender's call fails. */
  reject(reason: Rejection): void
  /**
   * The application is done with the message. Without an earlier verdict, this also accepts it.
   */
  finish(): void
}

/**
 * The `Handling` for datagrams and broadcasts, whose senders do not wait for an acknowledgement.
 */
export const UNACKNOWLEDGED: Handling = { accept() {}, reject() {}, finish() {} }

/** Calls each callback at most once. `onVerdict` gets a reason if the message was rejected. */
export function createHandling(
  onVerdict: (reason?: Rejection) => void,
  onFinished: () => void,
): Handling {
  let hasVerdict = false
  let isFinished = false

  const reportVerdict = (reason?: Rejection) => {
    if (!hasVerdict) {
      hasVerdict = true
      onVerdict(reason)
    }
  }

  const reportFinished = () => {
    if (!isFinished) {
      isFinished = true
      onFinished()
    }
  }

  return {
    accept() {
      reportVerdict()
    },
    reject(reason) {
      reportVerdict(reason)
      reportFinished()
    },
    finish() {
      reportVerdict()
      reportFinished()
    },
  }
}
