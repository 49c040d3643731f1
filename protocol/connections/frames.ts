// Defines the frames that the connections feature exchanges with other peers. README.md describes
// their layout.
//
// A *circuit* connects two peers through a third one, the forwarder. An *overlay* is a mesh in
// which each peer is linked to a few neighbours. An *endpoint* is one connection of a peer, such as
// one of its tabs. Each `peer` field names an endpoint, by its key (see `toEndpointKey`).

import * as t from '../core/base/codec.ts'
import { REGIONS } from '../core/edge/regions.ts'
import type { PeerId } from '../core/identity/peer-id.ts'
import { peerIdCodec } from '../core/identity/peer-id-codec.ts'
import { SESSION_BYTES } from '../core/wire/frame-registry.ts'
import { INTRODUCTIONS_MAX } from './limits.ts'

/**
 * Returns the key under which the machines track an endpoint. The key includes both the peer id and
 * the connection id, so a peer that claims another peer's connection id gets a different key.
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

const peer = t.mapped(
  t.record({ id: peerIdCodec, connectionId: t.base64url(SESSION_BYTES) }),
  toEndpointKey,
  parseEndpointKey,
)
/**
 * The fields of a frame that travels through a forwarder. `as` says what `bytes` contains: an
 * encrypted packet of the link between the two ends (`record`), or a signed request for a circuit.
 * `closed` means that the forwarder cannot reach the other end, or that the other end has no such
 * circuit.
 */
const circuit = {
  as: t.oneOf('record', 'roomRequest', 'overlayRequest', 'closed'),
  peer,
  bytes: t.rest,
}
/**
 * A rate limit, in which 0xffffffff means unlimited. Zero is invalid, because it would stall a
 * stream forever.
 */
const kbps = t.mapped(
  t.checked(t.u32, (raw) => raw > 0),
  (raw) => (raw === t.u32.max ? Number.POSITIVE_INFINITY : raw),
  (value) => Math.min(t.u32.max, Math.ceil(value)),
)

/**
 * The largest magnitude of a coordinate's components. Whole milliseconds are sent, offset by this
 * value.
 */
export const COORDINATE_MS_MAX = 1_000
const axis = t.mapped(
  t.atMost(t.u16, 2 * COORDINATE_MS_MAX),
  (raw) => raw - COORDINATE_MS_MAX,
  (ms) => Math.round(ms) + COORDINATE_MS_MAX,
)
/** A position from which round trips are estimated (topology/coordinates.ts). */
const coordinate = t.record({ x: axis, y: axis, z: axis, height: t.checked(axis, (ms) => ms >= 0) })
/**
 * A peer's position and load, from which peers that are close to each other form clusters
 * (topology/clusters.ts). The peer publishes it in the member list of the room in which the
 * overlay's peers meet.
 */
export const placementCodec = t.record({
  coordinate,
  isHub: t.flag,
  loadPercent: t.atMost(t.u8, 100),
})

/** The messages with which the peers of an overlay choose their neighbours. */
const message = t.union({
  /**
   * Requests to become a neighbour. `slot` is the purpose of the link: low latency, random
   * connectivity, or reaching a supernode. `isUnderconnected` means that the sender has fewer
   * neighbours than its minimum.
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
  introduce: { peers: t.list(peer, { max: INTRODUCTIONS_MAX }) },
  /**
   * The sender's current coordinate, for neighbours that share no room with it, and so cannot read
   * its placement.
   */
  coordinate: { coordinate },
})

/**
 * Maximum number of members that a forwarder offers to one neighbour. Further members are not
 * reachable through that forwarder.
 */
export const OFFERED_ROUTES_MAX = 16
const thousandths = t.mapped(
  t.u32,
  (raw) => raw / 1_000,
  (value) => Math.round(value * 1_000),
)
/**
 * The members that a forwarder can reach, each with the round trip and the rate from the forwarder
 * to it.
 */
const routes = t.sized(
  t.list(t.record({ peer, directMs: thousandths, kbps }), { max: OFFERED_ROUTES_MAX }),
)

const frame = t.union({
  /**
   * Has no content. Its acknowledgement measures the round trip, or proves that a circuit works.
   */
  probe: {},
  /** Asks the receiver to keep to a rate. With `isLive`, bulk data should yield to live traffic. */
  limit: { isLive: t.flag, kbps },
  /** Says whether the sender needs this link to stay open. */
  held: { isHeld: t.flag },
  /** Sent to the forwarder. `peer` is the final receiver. */
  forward: circuit,
  /** Sent by the forwarder. `peer` is the original sender. */
  forwarded: circuit,
  /** Builds the mesh of the overlay with this number. */
  topology: { overlay: t.u32, message },
  /** A message to a neighbour in the overlay with this number. */
  data: { overlay: t.u32, bytes: t.rest },
  /**
   * What a room member says about itself as a forwarder. `load` is the fraction of its forwarding
   * limit that is in use.
   */
  relayOffer: { load: thousandths, routes, region: t.optional(t.oneOf(...REGIONS)) },
  /** A WebRTC signal, which one end of a circuit sends to the other over their link. */
  signal: { bytes: t.rest },
})

export type Coordinate = t.Infer<typeof coordinate>
export type Placement = t.Infer<typeof placementCodec>
export type RelayOffer = Extract<Frame, { kind: 'relayOffer' }>
export type RelayFrame = CircuitFrame | RelayOffer | Extract<Frame, { kind: 'signal' }>
export type RequestKind = Exclude<CircuitFrame['as'], 'record' | 'closed'>
export type TopologyMessage = t.Infer<typeof message>
export type Frame = t.Infer<typeof frame>
export type CircuitFrame = Extract<Frame, { kind: 'forward' | 'forwarded' }>
export type OverlayFrame = Extract<Frame, { overlay: number }>

export const encodeFrame = (value: Frame): Uint8Array => t.encode(frame, value)

/** Returns undefined if the bytes are not a valid frame. */
export const tryDecodeFrame = (bytes: Uint8Array): Frame | undefined => t.tryDecode(frame, bytes)
