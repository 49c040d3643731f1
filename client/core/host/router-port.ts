// Gives a message router access to the client's own channels.
//
// A router is a feature that carries the application's messages by other means than a link, as mail
// does.

import type { PeerId } from '../base/endpoint.ts'
import { reject } from '../channels/messages.ts'
import type { WaypostClient } from '../client.ts'
import { checkMessage, isForClientChannel } from '../incoming.ts'
import type { RouterPort } from '../message-router.ts'
import { BLOCKED_PREFIX } from '../room/blocked-peers.ts'

export function createRouterPort(client: WaypostClient): RouterPort {
  return {
    deliver: (parties, data, via, handling) => {
      // The message has not come from a particular endpoint, so the peer id stands in for its
      // connection id.
      const id = parties.from.id as PeerId
      const message = checkMessage(client, { id, connectionId: id }, data, via, handling)
      if (message === undefined) {
        return
      }

      if (isForClientChannel(message)) {
        client.channels.receive({ ...message, ...parties })
      } else {
        reject(client, message, 'invalid')
      }
    },
    findEndpoint: (to, what) => client.sender.linkTo(to, what),
    sendByLink: (to, data, options) => client.sender.send(data, { ...options, to }),
    channelsWithListener: (event) =>
      [...client.channels.byName]
        .filter(([, { listeners }]) => listeners.has(event))
        .map(([name]) => name),
    emitReceipt: (receipt, channel) =>
      client.channels.byName.get(channel)?.listeners.emit('receipt', receipt),
    isBlocked: async (peer) => {
      const { isPersistent, storage } = client.parts
      if (!isPersistent) {
        return client.links.blocked.has(peer)
      }

      // A persistent identity keeps its blocked peers in the storage, which other tabs change too.
      const mark = await storage?.get(BLOCKED_PREFIX + peer)
      return mark !== undefined
    },
  }
}
