// Gives the feature `mail` access to the client's own channels, those from `waypost.channel()`.
// Mail uses this port to deliver what it has fetched from a mailbox, and to reach peers that are
// online.

import type { Via } from '../core/api.ts'
import type { PeerId } from '../core/base/endpoint.ts'
import { rejectAndCount } from '../core/channels/messages.ts'
import type { MessageParties, RouterPort } from '../core/extensions.ts'
import type { Handling } from '../core/link/handling.ts'
import { BLOCKED_PREFIX } from '../rooms/blocked-peers.ts'
import type { Client } from '../runtime/client.ts'
import { decodeOrReject, isForClientChannel } from '../runtime/client.ts'

export function createRouterPort(client: Client): RouterPort {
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
  const message = decodeOrReject(client, endpoint, data, via, handling)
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

async function isBlockedInAnyTab({ parts, links }: Client, peer: PeerId): Promise<boolean> {
  // Only a persistent identity has other tabs. They record whom they block in the shared storage.
  const sharedStorage = parts.isPersistent ? parts.storage : undefined
  if (sharedStorage === undefined) {
    return links.blocked.has(peer)
  }

  const mark = await sharedStorage.get(BLOCKED_PREFIX + peer)
  return mark !== undefined
}
