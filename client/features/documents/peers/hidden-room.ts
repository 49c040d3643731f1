// A room that the application does not see, for those who have a private document open at the same
// time. It gives them direct links that survive an edge outage, and shows each one's rights.
//
// A peer that leaves it may merely have lost the edge, so it still counts as present while we can
// reach it over a link. But on an edge with access control, its access may also have been revoked.
// There, it counts only while we are cut off ourselves, and so cannot know why it left.

import { DOCUMENT_SCOPE } from '../../../../protocol/core/access/access.ts'
import { parsePeerId } from '../../../../protocol/core/identity/peer-id-codec.ts'
import {
  type Endpoint,
  type FeatureHost,
  getLinks,
  meet,
  nowMs,
  setAlarm,
} from '../../../host/index.ts'
import { openHolder } from '../../connections/index.ts'
import type { Vault } from '../vault/vault.ts'

/** A joining peer connects to this many members, which forward its updates to the others. */
const LINKS_MAX = 3

/**
 * Calls `setPresent` when a peer arrives, when its rights change, and when it stops counting as
 * present. Resolves to a function that leaves the room.
 */
export async function joinHiddenRoom(
  vault: Vault,
  name: string,
  setPresent: (endpoint: Endpoint, isPresent: boolean) => void,
): Promise<() => void> {
  const { host } = vault

  // Everybody in the room, the document's members among them, and those who have left but still
  // count.
  const peers = new Map<string, Endpoint>()
  const members = new Map<string, Endpoint>()
  const departed = new Map<string, Endpoint>()
  let isInterrupted = false

  const keepLinkTo = (endpoint: Endpoint) => {
    if (members.has(endpoint.connectionId)) {
      holder.hold(endpoint, () => meeting.connect(endpoint))
    }
  }

  // Links need no watching in between, because nothing is synced with a peer whose link is down.
  const reviewDeparted = () => {
    for (const endpoint of departed.values()) {
      if (!stillCounts(host, endpoint, { isInterrupted })) {
        departed.delete(endpoint.connectionId)
        setPresent(endpoint, false)
      }
    }
  }

  const holder = await openHolder(host.waypost, {
    // We use a timer rather than a microtask, so that arriving frames can revive the link first.
    changed: (endpoint, state) => {
      if (state === 'failed') {
        setAlarm(nowMs(), () => keepLinkTo(endpoint))
      }
    },

    leastUseful: ([oldest]) => oldest,
  })

  const meeting = meet(host, `${DOCUMENT_SCOPE}${vault.id}/${name}`, {
    joinTimeoutMs: Number.POSITIVE_INFINITY,

    // The meeting ignores requests for a link from those for whom this resolves to false.
    accept: async (peer): Promise<boolean> => {
      // Pages that are still being read may change the ACL, and the peer may leave meanwhile.
      await vault.idle()
      if (!meeting.has(peer)) {
        return false
      }

      // A new member can arrive before the entry that adds it, so we report everybody. The ACL
      // is checked for each message anyway.
      const { id, connectionId } = peer
      peers.set(connectionId, peer)
      departed.delete(connectionId)
      setPresent(peer, true)

      const isMember = vault.members.acl.find(parsePeerId(id)) !== undefined
      if (isMember) {
        members.set(connectionId, { id, connectionId })
      }

      return isMember
    },

    joined: () => [...members.values()].slice(-LINKS_MAX).forEach(keepLinkTo),

    memberLeft: (peer) => {
      peers.delete(peer.connectionId)
      members.delete(peer.connectionId)
      departed.set(peer.connectionId, peer)
      reviewDeparted()
    },

    interrupted: (isCutOff) => {
      isInterrupted = isCutOff
      reviewDeparted()
    },

    // We would no longer learn that a peer's access was revoked. Our updates still reach the others
    // through the edge.
    closed: () => {
      for (const endpoint of [...peers.values(), ...departed.values()]) {
        setPresent(endpoint, false)
      }
    },
  })

  return () => {
    meeting.leave()
    holder.close()
  }
}

/** Decides about a peer that has left. Only an edge with access control states a peer's access. */
function stillCounts(
  host: FeatureHost,
  peer: Endpoint,
  { isInterrupted }: { isInterrupted: boolean },
) {
  const isPresumedRevoked = peer.access !== undefined && !isInterrupted
  return getLinks(host).find(peer)?.isReachable === true && !isPresumedRevoked
}
