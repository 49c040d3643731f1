// The state of one connection attempt, from its first offer until it is destroyed.

import type { DescriptionFrame } from '../../wire/frames.ts'

export interface Connection {
  readonly id: number
  round: number
  /** Our offer of this round, until it is answered. `frame` is set when the browser has made it. */
  offering: { frame: DescriptionFrame<'offer'> | undefined; resendAtMs: number } | undefined
  /** The last round of the peer that we answered. The answer is kept to repeat it. */
  answered: { readonly round: number; frame: DescriptionFrame<'answer'> | undefined } | undefined
  /** True after the peer's first description. */
  met: boolean
  open: boolean
  /** True if it is open, and the link receives nothing on it. */
  silent: boolean
  /** True if it is open, and ICE reports that it is disconnected. */
  disconnected: boolean
  /** The attempt or restart fails at this time. */
  deadlineMs: number | undefined
  /** ICE restarts at this time, unless the connection recovers. */
  restartAtMs: number | undefined
  /** Our candidates of this round, and how many of them were sent. */
  candidates: string[]
  candidatesSent: number
  candidatesDueAtMs: number | undefined
}

export function newConnection(id: number, deadlineMs: number): Connection {
  return {
    id,
    round: 0,
    offering: undefined,
    answered: undefined,
    met: false,
    open: false,
    silent: false,
    disconnected: false,
    deadlineMs,
    restartAtMs: undefined,
    candidates: [],
    candidatesSent: 0,
    candidatesDueAtMs: undefined,
  }
}
