// The parts of a room, or of the client, that channels use.

import type { DropReason } from '../../../protocol/core/drops.ts'
import type { PeerStream } from '../streams/stream.ts'
import type { Tab } from '../types.ts'
import type { MessageInfo, SendOptions, To, Via } from './types.ts'

export interface ChannelOwner {
  /** Each message begins with it: the room's name, or '' for the client. */
  readonly room: string
  /** Sends to one peer. Without `to`, sends to everyone in the room. Resolves with the way that the message took. */
  send(bytes: Uint8Array, options: SendOptions & { readonly to?: To }, id?: Uint8Array): Promise<Via>
  /** Returns the tab that answers a request, or gets a stream. Throws if the peer has none. */
  tabOf(to: To): Tab
  /** Throws `not-allowed` if the user may not send on these channels. */
  checkRight(to: To | undefined): void
  readonly everyone: readonly Tab[]
  openStream(tab: Tab): Promise<PeerStream>
  dropped(reason: DropReason): void
}

export interface ChannelMessage<From> extends Omit<MessageInfo<From>, 'id'> {
  readonly tab: Tab
  /** The values after the room's name: see `Channels`. */
  readonly values: readonly unknown[]
  readonly size: number
}
