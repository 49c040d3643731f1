// The edge keeps a directory of the peers that forward messages on private routes, which hide who
// writes to whom. This file defines the directory's entries, its rules for admitting a peer, and
// the minimum size of a usable network.
//
// A *hop* is a peer that forwards private messages, and a *tick* is the time in which each user
// sends one packet, called a *cell*.

import type { PeerId } from '../../core/identity/peer-id.ts'
import { LAYER_HOPS_MAX, LAYER_HOPS_MIN, USERS_MIN } from './limits.ts'

/** A cell passes through one hop of each layer, in this order. */
export const LAYERS = ['entry', 'middle', 'delivery'] as const
export type Layer = (typeof LAYERS)[number]

/** Stands for the autonomous system of a hop whose network the edge cannot tell. */
export const UNKNOWN_ASN = 0

/** The Worker puts a hop's autonomous system into this header when it passes on the hop's socket. */
export const HOP_ASN_HEADER = 'X-Waypost-Hop-Asn'

/** What the edge can tell about a hop without relying on the hop's word. */
export interface HopIdentity {
  readonly id: PeerId
  /**
   * The hop's autonomous system and country, as the edge sees them. They are 0 and '' if unknown.
   */
  readonly asn: number
  readonly country: string
}

export interface Hop extends HopIdentity {
  readonly layer: Layer
  /** The number of active users that are connected to this hop, as reported by the hop itself. */
  readonly users: number
}

export interface ListedHop extends Hop {
  /**
   * The hop's signed keys, in base64url. The list is empty if they have not changed since the
   * reader's last list.
   */
  readonly records: readonly string[]
  /** When `records` last changed. */
  readonly recordsAtMs: number
}

/** A hop's request to be listed. If `layer` is omitted, the directory chooses the layer. */
export interface HopRegistration {
  readonly layer?: Layer | undefined
  readonly users: number
  readonly records: readonly string[]
}

export interface HopList {
  /** The current time on the edge's clock. All peers count ticks by that clock. */
  readonly atMs: number
  /**
   * When the edge took this snapshot of the list. It takes at most one in each round, and only if
   * the list has changed.
   */
  readonly frozenAtMs: number
  readonly tickMs: number
  /** Number of ticks for which a hop's key is valid. */
  readonly keyTicks: number
  readonly hops: readonly ListedHop[]
  /**
   * The ids of the messages that hops have put into mailboxes since the reader's last list. A
   * sender looks for its own, and so learns of a delivery without revealing which message it sent.
   */
  readonly stored: readonly string[]
}

export function hopsIn<SomeHop extends Hop>(hops: readonly SomeHop[], layer: Layer): SomeHop[] {
  return hops.filter((hop) => hop.layer === layer)
}

/**
 * Returns the smallest layer with a free slot for a new hop, or undefined if there is none. If the
 * hop has asked for a layer, only that one is considered.
 */
export function chooseLayer(hops: readonly Hop[], asn: number, wanted?: Layer): Layer | undefined {
  const candidates: readonly Layer[] = wanted === undefined ? LAYERS : [wanted]
  const layersWithSlot = candidates.filter((layer) => hasSlot(hopsIn(hops, layer), asn))

  return layersWithSlot.sort((a, b) => hopsIn(hops, a).length - hopsIn(hops, b).length)[0]
}

/**
 * So that no single network provider controls a layer, an autonomous system may hold at most a
 * third of it. Its first hop in the layer is exempt from that limit.
 */
function hasSlot(layerHops: readonly Hop[], asn: number): boolean {
  const sameAsnCount = layerHops.filter((hop) => asn !== UNKNOWN_ASN && hop.asn === asn).length
  const wouldHoldAtMostAThird = 3 * (sameAsnCount + 1) <= layerHops.length + 1
  const isWithinShare = sameAsnCount === 0 || wouldHoldAtMostAThird

  return layerHops.length < LAYER_HOPS_MAX && isWithinShare
}

export interface Census {
  /**
   * Number of hops that count towards the network's minimum size. Each layer counts only up to
   * `LAYER_HOPS_MIN`, because a surplus in one layer cannot make up for a shortage in another.
   */
  readonly hops: number
  readonly users: number
  readonly isEnough: boolean
}

export const HOPS_MIN = LAYERS.length * LAYER_HOPS_MIN

/** Counts the hops and users, and says whether they are enough to hide who writes to whom. */
export function takeCensus(listed: readonly Hop[]): Census {
  const countHops = (layer: Layer) => Math.min(LAYER_HOPS_MIN, hopsIn(listed, layer).length)
  const hops = LAYERS.reduce((sum, layer) => sum + countHops(layer), 0)

  // Users send through an entry hop, so that is the layer in which we count them.
  const users = hopsIn(listed, 'entry').reduce((sum, hop) => sum + hop.users, 0)

  return { hops, users, isEnough: hops === HOPS_MIN && users >= USERS_MIN }
}
