// Defines the frames that the connections feature exchanges with other peers. README.md describes
// their layout.

import * as t from '../../core/base/formats/codec.ts'
import { REGIONS } from '../../core/edge/regions.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { peerIdCodec } from '../../core/identity/peer-id-codec.ts'
import { SESSION_BYTES } from '../../core/wire/frame-registry.ts'
import { INTRODUCTIONS_MAX } from './limits.ts'

/**
 * Returns the key under which the machines track one running client of a peer, such as a tab. The
 * key includes both ids, so a peer that claims another peer's connection id gets a different key.
 */
export function toEndpointKey({
  id,
  connectionId,
}: {
  readonly id: PeerId
  readonly connectionId: string
}): string {
  return `${id}/${connectionId}`
}

/** Splits a key into the peer id and the connection id. */
export function parseEndpointKey(key: string): {
  readonly id: PeerId
  readonly connectionId: string
} {
  const [id, connectionId] = key.split('/') as [PeerId, string]
  return { id, connectionId }
}

/** Frames always name a peer by this key, so that they reach the right one of its clients. */
const endpointKeyCodec = t.mapped(
  t.record({ id: peerIdCodec, connectionId: t.base64url(SESSION_BYTES) }),
  toEndpointKey,
  parseEndpointKey,
)

/** The fields of a frame that travels through a forwarder. */
const circuitFields = {
  /**
   * What `bytes` contains:
   * - `record`: an encrypted packet of the link between the two ends.
   * - `roomRequest`, `overlayRequest`: a signed request for a circuit.
   * - `closed`: nothing. The other end is unreachable, or has no such circuit.
   */
  content: t.oneOf('record', 'roomRequest', 'overlayRequest', 'closed'),
  peer: endpointKeyCodec,
  bytes: t.rest,
}

/**
 * A rate limit, in which 0xffffffff means unlimited. Zero is invalid, because it would stall a
 * stream forever.
 */
const kbpsCodec = t.mapped(
  t.checked(t.u32, (raw) => raw > 0),
  (raw) => (raw === t.u32.max ? Number.POSITIVE_INFINITY : raw),
  (value) => Math.min(t.u32.max, Math.ceil(value)),
)

/** The largest magnitude of a coordinate's components. */
export const COORDINATE_MS_MAX = 1_000

/** Whole milliseconds, shifted so that negative values fit into an unsigned integer. */
const axisCodec = t.mapped(
  t.atMost(t.u16, 2 * COORDINATE_MS_MAX),
  (raw) => raw - COORDINATE_MS_MAX,
  (ms) => Math.round(ms) + COORDINATE_MS_MAX,
)

/** A position from which round trips are estimated (topology/coordinates.ts). */
const coordinateCodec = t.record({
  x: axisCodec,
  y: axisCodec,
  z: axisCodec,
  height: t.checked(axisCodec, (ms) => ms >= 0),
})

/**
 * A peer's position and load, from which peers that are close to each other form clusters
 * (topology/group.ts). The peer publishes it in the member list of the room in which the
 * overlay's peers meet.
 */
export const placementCodec = t.record({
  coordinate: coordinateCodec,
  /** True if the peer serves its cluster as a hub, to which the other members link first. */
  isHub: t.flag,
  loadPercent: t.atMost(t.u8, 100),
})

/** The messages with which the peers of an overlay choose their neighbours. */
const topologyMessageCodec = t.union({
  /**
   * Requests to become a neighbour. `slot` is the purpose of the link: low latency, random
   * connectivity, or reaching a supernode (a peer that serves the whole overlay).
   * `isUnderconnected` means that the sender has fewer neighbours than its minimum.
   */
  graft: { slot: t.oneOf('near', 'random', 'super'), isUnderconnected: t.flag },
  /** Grants a graft, which makes the two peers neighbours. */
  accept: {},
  /** Refuses a graft, or drops an existing neighbour. */
  prune: {},
  /**
   * Requests an `introduce` message with the receiver's neighbours. It is sent only while the edge
   * is unreachable.
   */
  requestPeers: {},
  /** The sender's neighbours, to which it can forward. */
  introduce: { peers: t.list(endpointKeyCodec, { max: INTRODUCTIONS_MAX }) },
  /**
   * The sender's current coordinate, for neighbours that share no room with it, and so cannot read
   * its placement.
   */
  coordinate: { coordinate: coordinateCodec },
})

/**
 * Maximum number of members that a forwarder offers to one neighbour. Further members are not
 * reachable through that forwarder.
 */
export const OFFERED_ROUTES_MAX = 16

const thousandthsCodec = t.mapped(
  t.u32,
  (raw) => raw / 1_000,
  (value) => Math.round(value * 1_000),
)

/**
 * The members that a forwarder can reach, each with the round trip and the rate from the forwarder
 * to it.
 */
const routesCodec = t.sized(
  t.list(t.record({ peer: endpointKeyCodec, directMs: thousandthsCodec, kbps: kbpsCodec }), {
    max: OFFERED_ROUTES_MAX,
  }),
)

const frameCodec = t.union({
  /**
   * Has no content. Its acknowledgement measures the round trip, or proves that a circuit works.
   */
  probe: {},
  /** Asks the receiver to keep to a rate. With `isLive`, bulk data should yield to live traffic. */
  limit: { isLive: t.flag, kbps: kbpsCodec },
  /** Says whether the sender needs this link to stay open. */
  keepOpen: { isNeeded: t.flag },
  /** Sent to the forwarder. `peer` is the final receiver. */
  forward: circuitFields,
  /** Sent by the forwarder. `peer` is the original sender. */
  forwarded: circuitFields,
  /** Builds the mesh of the overlay with this number. */
  topology: { overlay: t.u32, message: topologyMessageCodec },
  /** A message to a neighbour in the overlay with this number. */
  data: { overlay: t.u32, bytes: t.rest },
  /**
   * What a room member says about itself as a forwarder. `load` is the fraction of its forwarding
   * limit that is in use.
   */
  relayOffer: {
    load: thousandthsCodec,
    routes: routesCodec,
    region: t.optional(t.oneOf(...REGIONS)),
  },
})

export type Coordinate = t.Infer<typeof coordinateCodec>
export type Placement = t.Infer<typeof placementCodec>
export type RelayOffer = Extract<Frame, { kind: 'relayOffer' }>
export type RelayFrame = CircuitFrame | RelayOffer
export type CircuitRequestKind = Exclude<CircuitFrame['content'], 'record' | 'closed'>
export type TopologyMessage = t.Infer<typeof topologyMessageCodec>
export type Frame = t.Infer<typeof frameCodec>
export type CircuitFrame = Extract<Frame, { kind: 'forward' | 'forwarded' }>
export type OverlayFrame = Extract<Frame, { overlay: number }>

export const encodeFrame = (value: Frame): Uint8Array => t.encode(frameCodec, value)

/** Returns undefined if the bytes are not a valid frame. */
export const tryDecodeFrame = (bytes: Uint8Array): Frame | undefined =>
  t.tryDecode(frameCodec, bytes)
