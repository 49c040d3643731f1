// The inputs and effects of the sender machine. A user sends one *cell*, a packet of fixed size, in
// each *tick*. The cell passes through an entry hop, a middle hop and a delivery hop. An `Item` is
// a message or a receipt in the outbox.

import type { PeerId } from '../../core/identity/peer-id.ts'
import type { Hop } from '../directory.ts'
import type { EntryStatus } from '../frames.ts'
import type { ChoicePorts, End } from './hop-choice.ts'

export interface SenderPorts extends ChoicePorts {
  readonly tickMs: number
  /** Returns the listed hops that can be used in this tick. */
  hops(tick: number): readonly Hop[]
  /** Returns a hash of those hops and their keys. */
  listDigest(tick: number): Uint8Array
  /**
   * Returns false if our own connection is down, in which case we do not blame the hop for being
   * silent.
   */
  isOnline(hop: PeerId): boolean
}

export type SenderInput<Item> =
  /** `remove` means that the item was acknowledged, or that the application gave up on it. */
  | { readonly kind: 'add' | 'remove'; readonly item: Item }
  /** The entry hop's report, which it sends in every tick. */
  | (EntryStatus & { readonly from: PeerId })
  /** A cell arrived from the delivery hop, with an envelope or with nothing in it. */
  | { readonly kind: 'cell'; readonly from: PeerId; readonly content: 'cover' | 'envelope' }
  /** A cell that we sent to ourselves, to test the route, has come back. */
  | { readonly kind: 'loop'; readonly from: PeerId; readonly sentTick: number }
  /** A hop has disconnected. */
  | { readonly kind: 'hopLeft'; readonly hop: PeerId }
  | { readonly kind: 'wake' }

export interface ItemCargo<Item> {
  readonly item: Item
  /** Whether the delivery hop hands the item to the recipient, or puts it into its mailbox. */
  readonly destination: 'user' | 'mailbox'
}

/** Tells the host to encrypt a cell for this route, and to send it at `sendAtMs`. */
export interface CellOrder<Item> {
  readonly kind: 'cell'
  readonly tick: number
  readonly sendAtMs: number
  readonly entry: PeerId
  readonly middle: PeerId
  readonly delivery: PeerId
  /** What the cell carries: nothing, a test of the route, or an item from the outbox. */
  readonly cargo: 'cover' | 'loop' | ItemCargo<Item>
}

export type SenderEffect<Item> =
  | CellOrder<Item>
  /** Tell a hop that we are using it at this end of our route. */
  | { readonly kind: 'hello'; readonly to: PeerId; readonly end: End }
  | { readonly kind: 'expired'; readonly item: Item }
