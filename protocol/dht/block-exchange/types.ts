// Inputs and effects of the block exchange machine. client/dht/README.md describes the exchange and its frames.

import type { DhtDrop } from '../types.ts'

/** Blocks and peers are identified by text, which the host chooses. */
export type ExchangeInput =
  | { readonly kind: 'want'; readonly block: string }
  | { readonly kind: 'provider'; readonly peer: string }
  /** There will be no further providers. */
  | { readonly kind: 'searched' }
  /** The peer sent some bytes, so it has not stalled. */
  | { readonly kind: 'heard'; readonly peer: string }
  /** The block arrived and was verified. */
  | { readonly kind: 'came'; readonly peer: string; readonly block: string }
  | { readonly kind: 'missing'; readonly peer: string; readonly block: string }
  /** The peer sent a false block or a malformed frame. It is not asked again. */
  | { readonly kind: 'lied'; readonly peer: string; readonly reason: DhtDrop }
  /** The stream to the peer ended, or could not be opened. */
  | { readonly kind: 'lost'; readonly peer: string }
  | { readonly kind: 'wake' }

export type ExchangeEffect =
  | { readonly kind: 'open'; readonly peer: string }
  | { readonly kind: 'ask'; readonly peer: string; readonly block: string }
  /** Reset the stream to the peer. */
  | { readonly kind: 'close'; readonly peer: string }
  /** The block has arrived. The host has its bytes. */
  | { readonly kind: 'got'; readonly block: string; readonly peer: string }
  /** `missing`: the reachable peers do not have the block. `unreachable`: no peer can be reached. */
  | { readonly kind: 'failed'; readonly block: string; readonly why: 'missing' | 'unreachable' }
  /** The known peers do not have all blocks. Search for more providers, then give `searched`. This happens once at most. */
  | { readonly kind: 'search' }
  | { readonly kind: 'drop'; readonly reason: DhtDrop }
