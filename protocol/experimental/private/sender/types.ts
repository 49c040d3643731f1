// The inputs and effects of the machine that sends a user's traffic over private routes. In each
// *tick* of a few seconds, it sends one *cell*, a packet of fixed size. The cell passes through
// three other peers, which it picks from the edge's directory: an entry, a middle and a delivery
// *hop*.

import type { PeerId } from '../../../core/identity/peer-id.ts'
import type { Hop } from '../directory.ts'
import type { EntryStatus } from '../frames.ts'
import type { ChoicePorts } from './hop-choice.ts'

export interface SenderPorts extends ChoicePorts {
  readonly tickMs: number
  /** Returns the hops in the directory that can be used in this tick. */
  hopsAt(tick: number): readonly Hop[]
  /** Returns a hash of those hops and their keys. */
  directoryDigestAt(tick: number): Uint8Array
  /**
   * We reach each hop through a connection of its own to the edge. Returns false while that is
   * down, in which case we do not blame the hop for being silent.
   */
  isOurConnectionUp(hop: PeerId): boolean
}

/**
 * A reply answers a request. A receipt confirms that a message or a reply has arrived, and is sent
 * only once, because nothing confirms it in turn.
 */
export type ItemKind = 'message' | 'reply' | 'receipt'

/** An item that waits to be sent. The host's own type for it, `Item`, adds the content. */
export interface Outgoing {
  readonly kind: ItemKind
  readonly deadlineMs: number
  /** Returns the recipient's most recently known delivery hop. */
  getRecipientHop(): PeerId
}

export type SenderInput<Item> =
  /** `remove` means that the item was confirmed, or that the application gave up on it. */
  | { readonly kind: 'add' | 'remove'; readonly item: Item }
  /** Our entry hop's report, which it sends in every tick. */
  | { readonly kind: 'entryStatus'; readonly from: PeerId; readonly status: EntryStatus }
  /** A cell that we sent to ourselves, to test the route, has come back. */
  | { readonly kind: 'loopReturned'; readonly from: PeerId; readonly sentTick: number }
  /** Any other cell has arrived from our delivery hop. It is empty unless it has an envelope. */
  | { readonly kind: 'cellReceived'; readonly from: PeerId; readonly hasEnvelope: boolean }
  | { readonly kind: 'hopLeft'; readonly hop: PeerId }
  | { readonly kind: 'wake' }

export interface ItemCargo<Item> {
  readonly item: Item
  /** Whether the delivery hop hands the item to the recipient, or puts it into its mailbox. */
  readonly destination: 'recipient' | 'mailbox'
}

/** Tells the host to encrypt a cell for this route, and to send it at `sendAtMs`. */
export interface CellOrder<Item> {
  readonly kind: 'sendCell'
  readonly tick: number
  readonly sendAtMs: number
  readonly entryHop: PeerId
  readonly middleHop: PeerId
  readonly deliveryHop: PeerId
  /** What the cell carries: nothing, a test of the route, or an item. */
  readonly cargo: 'cover' | 'loop' | ItemCargo<Item>
}

export type SenderEffect<Item> =
  | CellOrder<Item>
  /** Tell a hop that we are using it at this end of our route. */
  | { readonly kind: 'sendHello'; readonly to: PeerId; readonly end: 'entry' | 'delivery' }
  /** The item's `deadlineMs` has passed, and it will not be sent any more. */
  | { readonly kind: 'expired'; readonly item: Item }
