// Defines `Handling`, which accompanies each received message. The code that delivers the message
// to the application reports the outcome through it, and the transport, such as a link or mail, can
// then acknowledge or reject the message.

import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'

/**
 * Reports the outcome of a received message to the transport that delivered it. Only the first
 * outcome counts.
 */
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
  unheard?(withdraw: () => void): void
  /** The application will get the message, so it can be acknowledged to the sender. */
  accept(): void
  /** The application will not get the message, so the sender's call fails. */
  refuse(reason: Rejection): void
  /**
   * The application has handled the message, so the sender may send more. This implies `accept`.
   */
  finish(): void
}

/**
 * The `Handling` for datagrams and broadcasts, whose senders do not wait for an acknowledgement.
 */
export const UNACKNOWLEDGED: Handling = { accept() {}, refuse() {}, finish() {} }

/**
 * The receiver may report several outcomes for one message. This calls `onVerdict` only for the
 * first, and `onConsumed` only once, when the message has been handled or refused.
 */
export function createHandling(
  onVerdict: (rejection?: Rejection) => void,
  onConsumed: () => void,
): Handling {
  let state: 'undecided' | 'decided' | 'finished' = 'undecided'

  const decide = (rejection?: Rejection) => {
    if (state !== 'undecided') {
      return
    }

    state = 'decided'
    onVerdict(rejection)
  }

  const finish = (rejection?: Rejection) => {
    decide(rejection)

    if (state === 'finished') {
      return
    }

    state = 'finished'
    onConsumed()
  }

  return { accept: () => decide(), refuse: finish, finish: () => finish() }
}
