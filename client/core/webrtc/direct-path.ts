// The interface between a link's negotiation and the connections that it creates. Browsers use
// WebRTC, and a feature can supply other transports.
//
// The *ends* of a connection identify its two sides. For WebRTC, they are the DTLS fingerprints. A
// *round* is one offer with its answer, and an ICE restart begins another.

import type { PathChannel } from '../../../protocol/core/link/machine.ts'
import type { Ends } from '../../../protocol/core/webrtc/negotiation/binding.ts'
import type { NegotiationInput } from '../../../protocol/core/webrtc/negotiation/types.ts'
import type { NatType } from '../../../protocol/core/webrtc/paths/nat.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { Path } from '../base/path.ts'
import type { IceServers } from './ice-servers.ts'

/**
 * Both sides create these channels with the same ids, so they need no announcement. The ids are
 * part of the protocol.
 */
export const DATA_CHANNELS = {
  control: { negotiated: true, id: 0, ordered: true },
  bulk: { negotiated: true, id: 1, ordered: true },
  /** Carries datagrams. */
  gossip: { negotiated: true, id: 2, ordered: false, maxRetransmits: 2 },
} as const satisfies Record<PathChannel, RTCDataChannelInit>

/**
 * One connection, from its offer until it is closed. Its methods perform the effects of the
 * negotiation machine.
 */
export interface DirectPath extends Pick<Path, 'send' | 'giveUp'> {
  readonly usesTurn: boolean
  /** Returns undefined unless the descriptions identify both ends unambiguously. */
  readEnds(): Ends | undefined
  makeOffer(round: number, restart: boolean): void
  acceptOffer(round: number, sdp: string): void
  acceptAnswer(sdp: string): void
  addCandidates(candidates: readonly string[]): void
  close(): void
}

export interface DirectPathListener {
  readonly endpoint: Endpoint
  /** Passes an input to the negotiation machine. */
  input(input: NegotiationInput): void
  /**
   * Called whenever an offer and its answer have been applied. A connection that learns its ends
   * only when it opens does not call this.
   */
  negotiated(): void
  received(channel: PathChannel, bytes: Uint8Array): void
  /** Returns the host of the only TURN server to use, if the peers have chosen one. */
  turnServer(): string | undefined
  /** Called when the connection turns out to use either peer's TURN server. */
  onTurnUsed(): void
  /** Abandons the attempt and returns true if the attempt is unlikely to succeed. */
  skipIfUnlikely(): boolean
}

/** The extension points through which features change how the client connects directly. */
export interface DirectExtensions {
  /**
   * Replaces the browser's WebRTC. A feature must supply the connector before the client has any
   * link.
   */
  readonly connector?: Connector
  /**
   * Once the client has this many direct connections, it declines further ones that only features
   * need.
   */
  readonly featureLinksMax?: number
}

/** Creates a client's direct paths. */
export interface Connector {
  /**
   * Maximum number of direct connections to the application's peers. Further peers are reached
   * through the relay.
   */
  readonly connectionsMax: number
  /** Returns false if this client supports none of the transports in the offer. */
  accepts(offer: string): boolean
  /**
   * Detects the type of NAT with these STUN servers. Only Node peers supply this, since a browser
   * detects it with WebRTC.
   */
  detectNat?(stunUrls: readonly string[]): Promise<NatType>
  /** Does the work of a first connection ahead of time. */
  prepare?(servers: IceServers, closed: AbortSignal | undefined): Promise<void>
  create(id: number, servers: IceServers, listener: DirectPathListener): DirectPath
}
