// Gives the feature `mail` access to the client's own channels, those from `waypost.channel()`.
// Mail uses this port to deliver what it has fetched from a mailbox, and to reach peers that are
// online.

import type { Contact, MailOptions, MailReceipt, To, Via } from '../core/api.ts'
import type { Endpoint, PeerId } from '../core/base/endpoint.ts'
import { rejectAndCount } from '../core/channels/messages.ts'
import type { Handling } from '../core/link/handling.ts'
import { BLOCKED_PREFIX } from '../runtime/blocked-peers.ts'
import { type Client, getClient, isForClientChannel } from '../runtime/client.ts'
import type { FeatureHost } from './feature-host.ts'

/** What the core offers to the message router. */
export interface RouterPort {
  /**
   * Passes a message to one of the client's channels, after the router has received it over its own
   * transport.
   */
  deliver(parties: MessageParties, data: Uint8Array, via: Via, handling: Handling): void
  /** Returns the endpoint that a message to this recipient would reach over a link right now. */
  findEndpoint(to: To): Endpoint | undefined
  /**
   * Like `findEndpoint`, but throws the error of `send()` for an invalid `to` or a closed client.
   */
  checkAndFindEndpoint(to: To): Endpoint | undefined
  /** Sends a message over that link. Settles when the link has delivered it or given up. */
  sendByLink(to: To, data: Uint8Array, options: MailOptions): Promise<Via>
  /** Returns the names of the channels that have a listener for this event. */
  channelsWithListener(event: 'message' | 'receipt'): string[]
  emitReceipt(receipt: MailReceipt, channel: string): void
  /**
   * Like `peers.isBlocked`, but reads the storage, so it also covers peers that were blocked in
   * other tabs. Rejects if the read fails, so that the router can try again later.
   */
  isBlocked(peer: PeerId): Promise<boolean>
}

interface MessageParties {
  readonly from: Contact
  /** Set on a copy of a message that our own identity has sent to this recipient. */
  readonly to?: Contact
}

export function createRouterPort(host: FeatureHost): RouterPort {
  const client = getClient(host.waypost)
  const { sender, channels } = client

  return {
    deliver: (parties, data, via, handling) => deliver(client, parties, data, via, handling),
    findEndpoint: (to) => sender.findLink(to),
    checkAndFindEndpoint: (to) => sender.checkAndFindLink(to, 'send'),
    sendByLink: (to, data, options) => sender.send(data, { ...options, to }),
    channelsWithListener: (event) =>
      [...channels.byName]
        .filter(([, { listeners }]) => listeners.has(event))
        .map(([name]) => name),
    emitReceipt: (receipt, channel) =>
      channels.byName.get(channel)?.listeners.emit('receipt', receipt),
    isBlocked: (peer) => isBlockedInAnyTab(client, peer),
  }
}

/** Decodes a message and passes it to its channel. `handling` learns whether it was accepted. */
function deliver(
  client: Client,
  { from, to }: MessageParties,
  data: Uint8Array,
  via: Via,
  handling: Handling,
): void {
  // Mail does not come from a particular tab, so the peer id stands in for the connection id.
  const endpoint = { id: from.id as PeerId, connectionId: from.id }
  const message = client.decodeOrReject(endpoint, data, via, handling)
  if (message === undefined) {
    return
  }

  // Replies and the messages of rooms never travel by mail.
  if (isForClientChannel(message)) {
    client.channels.receive({ ...message, from, to })
  } else {
    rejectAndCount(client, message, 'invalid')
  }
}

export async function isBlockedInAnyTab(
  { parts, blocked }: Client,
  peer: PeerId,
): Promise<boolean> {
  // Only a persistent identity has other tabs. They record whom they block in the shared storage.
  const sharedStorage = parts.isPersistent ? parts.storage : undefined
  if (sharedStorage === undefined) {
    return blocked.has(peer)
  }

  const mark = await sharedStorage.get(BLOCKED_PREFIX + peer)
  return mark !== undefined
}
