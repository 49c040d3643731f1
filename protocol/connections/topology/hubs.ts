// Decides which links should lead to *hubs*, the long-lived peers that serve the peers near them in
// a mesh.
//
// A peer has a limited number of *slots* for links. An *occupant* is a peer that fills one, and a
// *candidate* is a peer that could. `Slots` holds our occupants, and what we know about the members
// of our *home group*, the hidden room in which we find other peers.
//
// By default, every hub is useful to us. With the setting `clusters`, peers that are near each
// other form a *cluster* with its own hubs (clusters.ts), and `isClusterLink` decides which hubs
// are useful.

import { estimateMemberMs } from './coordinates.ts'
import type { Candidate } from './occupant.ts'
import type { Slots } from './slots.ts'
import type { OverlayMember } from './types.ts'

/**
 * Returns true for the links that hold clusters together: from a member to a hub of its own
 * cluster, and from a hub to the hubs of nearby clusters.
 */
export function isClusterLink(
  slots: Slots,
  { from, to }: { readonly from: OverlayMember; readonly to: OverlayMember },
  roundTripMs: number | undefined,
): boolean {
  const { interClusterMs, clusterDiameterMs } = slots.settings
  const homeGroup = slots.home
  const isHub = ({ peer }: OverlayMember) => slots.roleIn(homeGroup, peer) === 'hub'

  const fromCluster = slots.clusterByPeer?.get(from.peer)
  if (fromCluster === undefined || roundTripMs === undefined || !isHub(to)) {
    return false
  }

  const isSameCluster = fromCluster === slots.clusterByPeer?.get(to.peer)
  if (isHub(from)) {
    return !isSameCluster && roundTripMs <= interClusterMs
  }

  // Clusters are formed from estimated round trips, so we allow a measured one to be twice the
  // cluster's diameter. If it is longer still, the peer's coordinate was wrong or dishonest.
  return isSameCluster && roundTripMs <= 2 * clusterDiameterMs
}

/**
 * We want `hubLinks` of our links to lead to useful hubs. Returns the candidates that would count
 * as such, or none if we already have enough.
 */
export function filterWantedHubs(slots: Slots, candidates: readonly Candidate[]): Candidate[] {
  const hubLinkCount = slots.count((occupant) => isUsefulHub(slots, occupant, occupant.roundTripMs))
  if (hubLinkCount >= slots.settings.hubLinks) {
    return []
  }

  const isFull = ({ member }: Candidate) => member.placement?.loadPercent === 100
  return candidates.filter((candidate) => !isFull(candidate) && isUsefulHub(slots, candidate))
}

function isUsefulHub(slots: Slots, { member, role }: Candidate, measuredMs?: number): boolean {
  const usesClusters = slots.clusterByPeer !== undefined
  if (!usesClusters) {
    return role === 'hub'
  }

  const roundTripMs = measuredMs ?? estimateMemberMs(slots.self, member)
  return isClusterLink(slots, { from: slots.self, to: member }, roundTripMs)
}
