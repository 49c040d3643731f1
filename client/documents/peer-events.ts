// A client has one set of links to peers and of rooms, which all of its documents share. This file
// passes what happens on them on to each open document.

import type { Endpoint, FeatureHost } from '../core/index.ts'
import { extendCore, getRooms } from '../core/internals.ts'
import type { PeerLinks } from './peer-links.ts'
import type { Replica } from './replica.ts'

export interface PeerEventTarget {
  readonly replica: Replica
  /** Set once the document syncs with other tabs and peers. */
  readonly links?: PeerLinks | undefined
}

/**
 * Passes the client's events about peers on to each open document. Returns the peers that the
 * client is linked to, as a set that stays up to date.
 */
export function forwardPeerEvents(
  host: FeatureHost,
  listOpenDocuments: () => Iterable<PeerEventTarget>,
): ReadonlySet<Endpoint> {
  const linkedPeers = new Set<Endpoint>()

  host.peers.onChange((endpoint, isConnected) => {
    if (isConnected) {
      linkedPeers.add(endpoint)
    } else {
      linkedPeers.delete(endpoint)
    }

    for (const { links } of listOpenDocuments()) {
      links?.updatePeer(endpoint, isConnected)
    }
  })

  host.peers.onMessage((from, bytes) => {
    for (const { links } of listOpenDocuments()) {
      links?.receive(from, bytes)
    }
  })

  getRooms(host).onMembersChange(() => {
    for (const { links } of listOpenDocuments()) {
      links?.updateRoomMembers()
    }
  })

  // The presence of a blocked peer is hidden.
  extendCore(host, {
    onBlockChange: () => {
      for (const { replica } of listOpenDocuments()) {
        replica.presenceSync.refilter()
      }
    },
  })

  return linkedPeers
}
