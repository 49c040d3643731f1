// Finds out whether the application has handled or refused a received message.
//
// A channel reports that through the message's `Handling`. It calls `accept` when a listener gets
// the message, and `finish` when that listener is done. Otherwise it calls `reject`.

import type { Handling } from '../core/internals.ts'

export type Outcome = 'handled' | 'refused'

/** Returns callbacks that pass every call on to `inner`, and also report the outcome. */
export function observeOutcome(inner: Handling, onOutcome: (outcome: Outcome) => void): Handling {
  let hasReachedListener = false

  return {
    ...inner,
    accept() {
      hasReachedListener = true
      inner.accept()
    },
    reject(reason) {
      onOutcome('refused')
      inner.reject(reason)
    },
    finish() {
      // A channel without a listener also calls `finish`, so that a message that has to wait does
      // not block its connection. That message has no outcome yet.
      if (hasReachedListener) {
        onOutcome('handled')
      }

      inner.finish()
    },
  }
}
