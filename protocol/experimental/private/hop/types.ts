// The inputs and effects of a *hop*, a peer that forwards private messages in fixed-size packets,
// the *cells*. Its layer is its position in a route: entry, middle or delivery. Time is counted in
// *ticks* of a few seconds.

import type { DropReason } from '../../../core/base/drops.ts'
import type { Random } from '../../../core/base/machine-interface.ts'
import type { PeerId } from '../../../core/identity/peer-id.ts'
import type { BoxContent } from '../crypto/boxes.ts'
import type { Layer } from '../directory.ts'
import type { Cell, RouteFrame } from '../frames.ts'

export interface HopPorts {
  readonly layer: Layer
  readonly tickMs: number
  readonly usersMax: number
  readonly random: Random
  /** Returns the layer in which the edge's directory of hops lists a peer. */
  findLayer(peer: PeerId): Layer | undefined
  /** Returns the hops of the next layer that are currently reachable. */
  nextHops(): readonly PeerId[]
  /** Returns a hash of our copy of the directory, which our users compare with theirs. */
  directoryDigestAt(tick: number): Uint8Array
}

export type HopInput =
  /** A user has chosen this hop. It repeats this in every tick. */
  | { readonly kind: 'hello'; readonly from: PeerId; readonly mailbox: PeerId }
  | { readonly kind: 'cell'; readonly from: PeerId; readonly cell: Cell }
  /** An entry hop has forwarded all the cells that its users sent in this tick. */
  | { readonly kind: 'batchEnd'; readonly from: PeerId; readonly tick: number }
  /** The result of an `open` effect. `content` is undefined if the decryption has failed. */
  | { readonly kind: 'opened'; readonly tick: number; readonly content: BoxContent | undefined }
  | { readonly kind: 'wake' }

export type HopEffect =
  | { readonly kind: 'send'; readonly to: PeerId; readonly frame: RouteFrame }
  /** Decrypt the part of the cell that is meant for this hop, and dispatch `opened`. */
  | { readonly kind: 'open'; readonly cell: Cell }
  /** Store a message in a mailbox at the edge. `putBody` is the body of that request. */
  | { readonly kind: 'store'; readonly mailbox: PeerId; readonly putBody: Uint8Array }
  | { readonly kind: 'drop'; readonly reason: HopDropReason }

type HopDropReason = DropReason | 'replayed' | 'too-few-peers'

export function drop(reason: HopDropReason): HopEffect {
  return { kind: 'drop', reason }
}
