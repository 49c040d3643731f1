// One peer's view of an overlay: its own place in it, the peers that occupy its slots, and the
// rules for who may fill a slot.
//
// A regular link leads to a forwarder in a `near` or `random` slot. The other links lead to light
// peers, or connect a supernode with a peer that it serves. In a `complete` overlay everyone links
// to everyone, so only the total is limited.

import { MINUTE_MS } from '../../../core/base/units.ts'
import { DEGREE_MAX } from '../limits.ts'
import type { ConnectionSettings } from '../settings.ts'
import { type Cluster, Group } from './group.ts'
import { minBy, type Occupant } from './occupant.ts'
import type { OverlayMember, Role, Shape, Slot } from './types.ts'

const NO_MEMBERS: readonly OverlayMember[] = []

export class Slots {
  readonly settings: ConnectionSettings
  readonly #occupants = new Map<string, Occupant>()
  #self: OverlayMember
  #shape: Shape = 'complete'
  #home = Group.fromRoster(NO_MEMBERS)
  #clusterByPeer: ReadonlyMap<string, Cluster> | undefined

  constructor(self: OverlayMember, settings: ConnectionSettings) {
    this.#self = self
    this.settings = settings
  }

  // ---- our place in the overlay -----------------------------------------------------------------

  /** Our own entry in the list of members. */
  get self(): OverlayMember {
    return this.#self
  }

  /** How the overlay is linked, which depends on its size. Only a `star` has supernodes. */
  get shape(): Shape {
    return this.#shape
  }

  get home(): Group {
    return this.#home
  }

  /**
   * With the setting `clusters`, the home group is divided into clusters of peers that are near
   * each other. Without it, this is undefined.
   */
  get clusterByPeer(): ReadonlyMap<string, Cluster> | undefined {
    return this.#clusterByPeer
  }

  setSelf(member: OverlayMember): void {
    this.#self = member
  }

  setHomeRoster(members: readonly OverlayMember[]): void {
    this.#home = Group.fromRoster(members)
  }

  /** Sets the overlay's shape, and derives the clusters from it and from the current roster. */
  reshape(shape: Shape): void {
    const usesClusters = this.settings.clusters === 'on'

    this.#shape = shape
    this.#clusterByPeer = usesClusters ? this.#home.clusters(this.settings, shape) : undefined
  }

  get role(): Role {
    return this.roleIn(this.#home, this.#self.peer)
  }

  /**
   * Returns the role of a member of this group. In a star, the group ranks its members, and the
   * best ones become supernodes and hubs.
   */
  roleIn(group: Group, peer: string): Role {
    const roleByRank = this.#shape === 'star' ? group.getRole(peer, this.settings) : 'leaf'
    if (this.#clusterByPeer === undefined || roleByRank === 'super') {
      return roleByRank
    }

    // Each cluster chooses its own hubs. We know only the clusters of our home group.
    const cluster = this.#clusterByPeer.get(peer)
    const isHub = cluster?.hubs.some((hub) => hub.peer === peer)
    return isHub ? 'hub' : 'leaf'
  }

  get limits(): LinkLimits {
    return limitsFor(this.#self, this.role, this.settings)
  }

  get ownCluster(): Cluster | undefined {
    return this.#clusterByPeer?.get(this.#self.peer)
  }

  /** How full this peer is as a hub: the nearby leaves that it serves, out of those it could. */
  get loadPercent(): number {
    const servedLeaves = this.count(
      ({ slot, member }) => slot === 'near' && this.roleIn(this.#home, member.peer) === 'leaf',
    )
    const freeSlots = this.limits.forwardersMax - this.count(({ member }) => member.isForwarder)
    const capacity = servedLeaves + freeSlots

    return freeSlots > 0 ? Math.round((100 * servedLeaves) / capacity) : 100
  }

  // ---- the peers in our slots -------------------------------------------------------------------

  /** All of them, including those that are not linked yet. */
  get occupants(): ReadonlyMap<string, Occupant> {
    return this.#occupants
  }

  fill(occupant: Occupant): void {
    this.#occupants.set(occupant.member.peer, occupant)
  }

  free(peer: string): void {
    this.#occupants.delete(peer)
  }

  /** The occupants whose links are open. */
  get neighbours(): Occupant[] {
    return [...this.#occupants.values()].filter(({ state }) => state === 'linked')
  }

  count(matches: (occupant: Occupant) => boolean): number {
    let count = 0
    for (const occupant of this.#occupants.values()) {
      if (matches(occupant)) {
        count++
      }
    }

    return count
  }

  /** Counts the links that we have opened in one kind of slot: `near`, `random` or `super`. */
  countOpenedByUs(slot: Slot): number {
    return this.count((occupant) => occupant.slot === slot && occupant.isOpenedByUs)
  }

  /** True if too few of our neighbours forward the messages of others. */
  get isUnderconnected(): boolean {
    const forwarders = this.neighbours.filter(({ member }) => member.isForwarder)
    return forwarders.length < this.limits.forwardersMin
  }
}

// ---- when to open a link, accept one, or drop one -----------------------------------------------

/** Returns true if we should open another link of this kind. */
export function wantsLink(slots: Slots, slot: Slot): boolean {
  // In a complete mesh, we fill only random slots. An overlay keeps this shape for a while after it
  // has outgrown it, and we would soon have to drop any further links.
  if (slots.shape === 'complete') {
    const isBelowMax = slots.occupants.size < COMPLETE_DEGREE_MAX
    return slot === 'random' && isBelowMax && hasSpace(slots, { isForwarder: true })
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

  // Others choose the kind of the links that they open. If we insisted on our own mix, we would
  // exceed the maximum and drop a neighbour, which would then do the same to another peer. Even a
  // very low target leaves space for one near link.
  const { regularTarget } = slots.limits
  if (slots.count(isRegularLink) >= Math.max(regularTarget, OWN_RANDOM_LINKS + 1)) {
    return false
  }

  // The target is split between near and random links. Random ones get the odd slot.
  const half = regularTarget / 2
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
 * role, or after we have accepted peers that had too few links. With `keepsSlotFree`, it also
 * returns one if we could accept no further regular link.
 */
export function findSurplus(
  slots: Slots,
  nowMs: number,
  { keepsSlotFree = false } = {},
): Occupant | undefined {
  if (slots.shape === 'complete') {
    return undefined
  }

  const { neighbours, limits } = slots

  // First come the neighbours that we would not link to again if their own slot were free.
  const unsuitable = neighbours.filter((other) => !isSuitable(slots, other.member, other))
  if (unsuitable.length > 0) {
    return findLeastUseful(unsuitable, nowMs)
  }

  const freeSlots = keepsSlotFree && limits.regularMax > limits.regularTarget ? 1 : 0
  const quotas = [
    { counted: neighbours, max: limits.totalMax },
    { counted: neighbours.filter(({ member }) => member.isForwarder), max: limits.forwardersMax },
    { counted: neighbours.filter(isRegularLink), max: limits.regularMax - freeSlots },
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

// ---- how many links a peer keeps ----------------------------------------------------------------

/** The target number of regular links outside a browser. */
export const SERVER_DEGREE = 14
/** Maximum number of links to forwarders for a browser that is a supernode. */
export const SUPER_DEGREE_MAX = 20
/** An ordinary browser accepts this many light peers, on top of `DEGREE_MAX` forwarders. */
const LIGHT_LINKS_MAX = 8
/**
 * Number of random links that a peer always opens itself, so that attackers cannot take all of its
 * links by connecting first.
 */
export const OWN_RANDOM_LINKS = 2
/** The limit on links to one internet provider is never lower than this. */
export const PER_NETWORK_LIMIT_MIN = 2

interface ForwarderLimits {
  /** With fewer links to forwarders, the peer is underconnected, and others make space for it. */
  readonly forwardersMin: number
  readonly forwardersMax: number
  /** The peer opens regular links until it has this many. */
  readonly regularTarget: number
  /** It accepts the requests of other peers until it has this many. */
  readonly regularMax: number
}

interface LinkLimits extends ForwarderLimits {
  readonly lightPeersMax: number
  /** Applies to forwarders and light peers together. */
  readonly totalMax: number
}

function limitsFor(self: OverlayMember, role: Role, settings: ConnectionSettings): LinkLimits {
  const limits = self.isServer ? serverLimits(settings) : browserLimits(self, role, settings)

  const ordinaryTotalMax = DEGREE_MAX + LIGHT_LINKS_MAX
  const totalMax = Math.max(limits.forwardersMax, ordinaryTotalMax)

  // `DEGREE_MAX` links are reserved for forwarders. Light peers may take the rest.
  const lightPeersMax = totalMax - DEGREE_MAX

  return { ...limits, totalMax, lightPeersMax }
}

function serverLimits(settings: ConnectionSettings): ForwarderLimits {
  return {
    forwardersMin: settings.linksMin,
    forwardersMax: settings.linksMax,
    regularTarget: SERVER_DEGREE,
    regularMax: settings.linksMax,
  }
}

/** A supernode, and a hub (which serves the peers near it), accept more links than others. */
function browserLimits(
  self: OverlayMember,
  role: Role,
  settings: ConnectionSettings,
): ForwarderLimits {
  // A forwarder aims for `degree` links, between a low and a high mark. A light peer opens fewer.
  const { degree, degreeLow, degreeHigh, linksMin: lightPeerDegree } = settings

  return {
    forwardersMin: self.isForwarder ? degreeLow : lightPeerDegree,
    forwardersMax: role === 'super' ? SUPER_DEGREE_MAX : DEGREE_MAX,
    regularTarget: self.isForwarder ? degree : lightPeerDegree,
    regularMax: role === 'hub' ? DEGREE_MAX : degreeHigh,
  }
}

/**
 * Returns the maximum number of links to the peers of one internet provider. It is higher if the
 * candidates have only a few providers, so that the peers in one classroom can still form a mesh.
 */
function perNetworkLimit(providerCount: number, { degreeHigh }: ConnectionSettings): number {
  if (providerCount <= 1) {
    return Number.POSITIVE_INFINITY
  }

  return Math.max(PER_NETWORK_LIMIT_MIN, Math.ceil(degreeHigh / providerCount))
}

/**
 * Returns true if the home group's strong forwarders have too few slots for everyone else, so that
 * reserves must forward too. Reserves never count as strong, so their decisions do not affect each
 * other.
 */
export function needsReserves(slots: Slots, overlaySize: number, wereNeeded: boolean): boolean {
  const { home, self, settings, shape } = slots

  // Our shape follows the size with a delay, but newcomers look for forwarders at once.
  if (shape === 'complete' && overlaySize < REGULAR_SIZE_MIN) {
    return false
  }

  const weak = home.members.filter(({ isForwarder, isReserve }) => !isForwarder || isReserve)
  const weakInOurNetwork = weak.filter(({ network }) => network === self.network)
  const strongCount = home.members.length - weak.length
  const slotsPerNetwork = Math.min(LIGHT_LINKS_MAX, perNetworkLimit(home.networkCount, settings))

  // We stop only once there are slots to spare, so that few joins and leaves rebuild the mesh.
  const linksEach = settings.linksMin + (wereNeeded ? 1 : 0)

  return (
    weak.length * linksEach > strongCount * LIGHT_LINKS_MAX ||
    weakInOurNetwork.length * linksEach > strongCount * slotsPerNetwork
  )
}

// ---- the shape of the overlay -------------------------------------------------------------------

/** The sizes at which a growing overlay changes its shape. */
const REGULAR_SIZE_MIN = 10
const LARGE_SIZE_MIN = 100
/** The number of other peers in the largest complete overlay. */
const COMPLETE_DEGREE_MAX = REGULAR_SIZE_MIN - 2
/**
 * A shrinking overlay returns to its previous shape when its size falls to this fraction of the
 * threshold.
 */
const SHRINK_FRACTION = 0.8
const SHAPE_DELAY_MS = MINUTE_MS

/**
 * Chooses an overlay's shape from its size. Hysteresis and a delay prevent the mesh from being
 * rebuilt repeatedly while the size hovers around a threshold.
 */
export class ShapeChoice {
  #shape: Shape | undefined
  #changeAtMs: number | undefined

  /** Undefined until the first `update`. */
  get shape(): Shape | undefined {
    return this.#shape
  }

  get wakeAtMs(): number | undefined {
    return this.#changeAtMs
  }

  /** Returns the shape that applies from now on. */
  update(size: number, isStable: boolean, nowMs: number): Shape {
    const fitting = this.#fittingShape(size, isStable)

    // The first shape applies at once. A later change must stay due for `SHAPE_DELAY_MS`.
    if (this.#shape !== undefined && this.#shape !== fitting) {
      this.#changeAtMs ??= nowMs + SHAPE_DELAY_MS
      if (nowMs < this.#changeAtMs) {
        return this.#shape
      }
    }

    this.#shape = fitting
    this.#changeAtMs = undefined
    return fitting
  }

  #fittingShape(size: number, isStable: boolean): Shape {
    const reaches = (threshold: number, wasAbove: boolean) =>
      wasAbove ? size > threshold * SHRINK_FRACTION : size >= threshold

    const wasLarge = this.#shape === 'star' || this.#shape === 'random'
    if (reaches(LARGE_SIZE_MIN, wasLarge)) {
      return isStable ? 'star' : 'random'
    }

    const wasAtLeastRegular = wasLarge || this.#shape === 'regular'
    return reaches(REGULAR_SIZE_MIN, wasAtLeastRegular) ? 'regular' : 'complete'
  }
}
