// Decides when a peer in a mesh opens a link, accepts one, or has one too many. link-limits.ts has
// the numbers. In a small mesh (of the shape `complete`) everyone links to everyone, so only the
// total is limited. Only a large one of the shape `star` has supernodes.
//
// Each link fills a *slot*: `near` for low latency, `random` for connectivity, or `super` for a
// supernode, which serves the whole mesh. The peer in a slot is its *occupant*, and becomes a
// *neighbour* once both sides have accepted the link.
//
// A *forwarder* passes on the messages of others, and a *light peer* does not. Links to forwarders
// in near and random slots are *regular*.

import { OWN_RANDOM_LINKS, perNetworkLimit } from './link-limits.ts'
import { minBy, type Occupant } from './occupant.ts'
import type { Slots } from './slots.ts'
import type { OverlayMember, Slot } from './types.ts'

/** Returns true if we should open another link of this kind. */
export function wantsLink(slots: Slots, slot: Slot): boolean {
  // In a complete mesh, we fill only random slots.
  if (slots.shape === 'complete') {
    return slot === 'random' && hasSpace(slots, { isForwarder: true })
  }

  // Attackers could fill all our slots by connecting first. So we always open a few random links
  // ourselves, even if we have no space.
  if (slot === 'random' && slots.countOpenedByUs('random') < OWN_RANDOM_LINKS) {
    return true
  }

  if (!hasSpace(slots, { isForwarder: true })) {
    return false
  }

  return slot === 'super' ? wantsSupernodeLink(slots) : wantsRegularLink(slots, slot)
}

function wantsSupernodeLink(slots: Slots): boolean {
  const usesSupernodes = slots.shape === 'star' && slots.self.isForwarder
  return usesSupernodes && slots.countOpenedByUs('super') < slots.settings.superLinks
}

function wantsRegularLink(slots: Slots, slot: 'near' | 'random'): boolean {
  // A browser has few slots, so as a supernode it keeps them for the peers that connect to it.
  const isBrowserSupernode = slots.role === 'super' && !slots.self.isServer
  if (isBrowserSupernode) {
    return false
  }

  // The target is split between near and random links. Random ones get the odd slot.
  const half = slots.limits.regularTarget / 2
  const target = slot === 'near' ? Math.floor(half) : Math.ceil(half)
  return slots.count((other) => other.slot === slot && other.member.isForwarder) < target
}

/**
 * Returns true if a link to the member would be of use, and would not give its internet provider
 * too many of our links. `replaced` would make way for it, and so does not count.
 */
export function isSuitable(slots: Slots, member: OverlayMember, replaced?: Occupant): boolean {
  if (slots.shape === 'complete') {
    return true
  }

  if (!member.isForwarder && !slots.self.isForwarder) {
    return false
  }

  const sameNetworkCount = slots.count(
    (other) => other !== replaced && other.member.network === member.network,
  )
  return sameNetworkCount < perNetworkLimit(slots.home.networkCount, slots.settings)
}

/** A peer that has too few links is accepted even if we have enough regular ones. */
export function shouldAccept(
  slots: Slots,
  member: OverlayMember,
  request: { readonly slot: Slot; readonly isUnderconnected: boolean },
): boolean {
  if (!isSuitable(slots, member) || !hasSpace(slots, member)) {
    return false
  }

  if (slots.shape === 'complete' || request.isUnderconnected) {
    return true
  }

  if (request.slot === 'super') {
    return slots.role === 'super'
  }

  return slots.count(isRegularLink) < slots.limits.regularMax
}

/**
 * Returns a neighbour to drop if there are too many. A surplus can arise after a change of shape or
 * role, or after we have accepted peers that had too few links.
 */
export function findSurplus(slots: Slots, nowMs: number): Occupant | undefined {
  if (slots.shape === 'complete') {
    return undefined
  }

  const { neighbours, limits } = slots

  // First come the neighbours that we would not link to again if their own slot were free.
  const unsuitable = neighbours.filter((other) => !isSuitable(slots, other.member, other))
  if (unsuitable.length > 0) {
    return findLeastUseful(unsuitable, nowMs)
  }

  const quotas = [
    { counted: neighbours, max: limits.totalMax },
    { counted: neighbours.filter(({ member }) => member.isForwarder), max: limits.forwardersMax },
    { counted: neighbours.filter(isRegularLink), max: limits.regularMax },
  ]

  const exceeded = quotas.find(({ counted, max }) => counted.length > max)
  return exceeded === undefined ? undefined : findLeastUseful(exceeded.counted, nowMs)
}

/** Returns the peer with the lowest score. Links that we opened ourselves are dropped last. */
export function findLeastUseful(
  occupants: readonly Occupant[],
  nowMs: number,
): Occupant | undefined {
  const inbound = occupants.filter(({ isOpenedByUs }) => !isOpenedByUs)
  return minBy(inbound.length > 0 ? inbound : occupants, (other) => other.score(nowMs))
}

/** Forwarders and light peers each have a limit of their own, within the total. */
function hasSpace(slots: Slots, { isForwarder }: Pick<OverlayMember, 'isForwarder'>): boolean {
  const { forwardersMax, lightPeersMax, totalMax } = slots.limits
  if (slots.shape === 'complete') {
    // A complete mesh treats all peers alike, and counts them against the limit for forwarders.
    return slots.occupants.size < forwardersMax
  }

  const sameKindMax = isForwarder ? forwardersMax : lightPeersMax
  const sameKindCount = slots.count(({ member }) => member.isForwarder === isForwarder)
  return sameKindCount < sameKindMax && slots.occupants.size < totalMax
}

function isRegularLink({ slot, member }: Occupant): boolean {
  return slot !== 'super' && member.isForwarder
}
