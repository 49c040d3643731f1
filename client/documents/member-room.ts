// A hidden room for the members who are editing a document at the same time. It gives them direct
// links that survive an edge outage, and lets each member see the others' rights.
//
// A peer that leaves the room may only have lost its connection to the edge, so it still counts as
// a member while our link to it is up. On a closed edge, a peer may also leave because its access
// was revoked. On such an edge, a departed peer therefore counts as a member only while we are
// disconnected from the room ourselves, and so cannot know why the peer left.

import { DOCUMENT_SCOPE } from '../../protocol/core/access/access.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { openHolder } from '../connections/index.ts'
import {
  type Endpoint,
  type FeatureHost,
  type Meeting,
  meet,
  nowMs,
  setAlarm,
} from '../core/index.ts'
import { getLinks } from '../core/internals.ts'
import type { Replica } from './replica.ts'

/**
 * Number of members that a joining peer connects to. Those members forward updates to the other
 * members.
 */
const LINKS_MAX = 3

/** The peers that have left the room, but still count as members. */
class DepartedPeers {
  readonly #host: FeatureHost
  readonly #onDropped: (endpoint: Endpoint) => void
  readonly #endpoints = new Map<string, Endpoint>()
  /** True while we are disconnected from the room ourselves. */
  #isInterrupted = false

  constructor(host: FeatureHost, onDropped: (endpoint: Endpoint) => void) {
    this.#host = host
    this.#onDropped = onDropped
  }

  values(): Iterable<Endpoint> {
    return this.#endpoints.values()
  }

  add(endpoint: Endpoint): void {
    this.#endpoints.set(endpoint.connectionId, endpoint)
    this.#dropUnlessLinked()
  }

  delete(connectionId: string): void {
    this.#endpoints.delete(connectionId)
  }

  setInterrupted(isInterrupted: boolean): void {
    this.#isInterrupted = isInterrupted
    this.#dropUnlessLinked()
  }

  /** Stops counting departed peers as members, unless they are linked and may only be offline. */
  #dropUnlessLinked(): void {
    const isInterrupted = this.#isInterrupted

    for (const endpoint of this.#endpoints.values()) {
      const link = getLinks(this.#host).find(endpoint)

      // Only a closed edge states a peer's access, and only such an edge can revoke it.
      const canBeRevoked = endpoint.access !== undefined
      const mayOnlyHaveLostEdge = isInterrupted || !canBeRevoked
      if (link?.isReachable && mayOnlyHaveLostEdge) {
        continue
      }

      this.#endpoints.delete(endpoint.connectionId)
      this.#onDropped(endpoint)
    }
  }
}

/**
 * Calls `onPeerChange` when a peer arrives, when its rights change, and when it stops counting as
 * present. Resolves to a function that leaves the room.
 */
export async function joinMemberRoom(
  host: FeatureHost,
  { membership, log, id: documentId }: Replica,
  name: string,
  onPeerChange: (endpoint: Endpoint, isPresent: boolean) => void,
): Promise<() => void> {
  const members = new Map<string, Endpoint>()
  const departed = new DepartedPeers(host, (endpoint) => onPeerChange(endpoint, false))

  // The holder keeps our links to members open, and reports their state. It has no links until the
  // room is joined, so its callback cannot run before `room` exists.
  const holder = await openHolder(host.waypost, {
    changed: (endpoint, state) => {
      // Reconnect a failed link. Use a timer rather than a microtask, so that frames already on
      // their way can revive it first.
      if (state === 'failed') {
        setAlarm(nowMs(), () => {
          if (members.has(endpoint.connectionId)) {
            keepLinkTo(endpoint)
          }
        })
      }
    },
    leastUseful: ([oldest]) => oldest,
  })

  const room: Meeting = meet(host, `${DOCUMENT_SCOPE}${documentId}/${name}`, {
    joinTimeoutMs: Number.POSITIVE_INFINITY,
    accept: async (member) => {
      await log.idle

      if (!room.has(member)) {
        return false
      }

      const { id, connectionId } = member

      // Report a peer even if it is not in the roster, because a new member can arrive before its
      // roster entry does. The roster is checked for each message anyway.
      departed.delete(connectionId)
      onPeerChange(member, true)

      const isMember =
        membership.hasPassword || membership.roster.find(parsePeerId(id)) !== undefined
      if (isMember) {
        members.set(connectionId, { id, connectionId })
      }

      return isMember
    },
    joined: () => {
      for (const endpoint of [...members.values()].slice(-LINKS_MAX)) {
        keepLinkTo(endpoint)
      }
    },
    memberLeft: (endpoint) => {
      members.delete(endpoint.connectionId)
      departed.add(endpoint)
    },
    interrupted: (isInterrupted) => departed.setInterrupted(isInterrupted),
    // Without the room we would not learn about revoked members, so stop trusting every member.
    // Updates still go through the log.
    closed: () => {
      for (const endpoint of [...members.values(), ...departed.values()]) {
        onPeerChange(endpoint, false)
      }
    },
  })

  function keepLinkTo(endpoint: Endpoint): void {
    holder.hold(endpoint, () => room.connect(endpoint))
  }

  return () => {
    room.leave()
    holder.close()
  }
}
