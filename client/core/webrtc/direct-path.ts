// The interface between a link's negotiation and the connections that it creates. Browsers use
// WebRTC, and a feature can supply other transports.
//
// A *round* is one offer with its answer, and an ICE restart begins another.

import type { CarrierChannel } from '../../../protocol/core/link/frames.ts'
import type { NegotiationInput } from '../../../protocol/core/webrtc/negotiation/types.ts'
import type { NatType } from '../../../protocol/core/webrtc/paths/nat.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { IceServers } from './ice-servers.ts'

/**
 * Both sides create these channels with the same ids, so they need no announcement. The ids are
 * part of the protocol.
 */
export const DATA_CHANNELS = {
  /** Carries everything that is reliable, except for streams. */
  control: { negotiated: true, id: 0, ordered: true },
  /** Carries streams, so that they do not delay other messages. */
  bulk: { negotiated: true, id: 1, ordered: true },
  /** Carries unreliable messages. */
  datagram: { negotiated: true, id: 2, ordered: false, maxRetransmits: 2 },
} as const satisfies Record<CarrierChannel, RTCDataChannelInit>

/**
 * One connection, from its offer until it is closed. Its methods perform the effects of the
 * negotiation machine.
 */
export interface DirectPath {
  readonly usesTurn: boolean
  makeOffer(round: number, restart: boolean): void
  acceptOffer(round: number, sdp: string): void
  acceptAnswer(sdp: string): void
  addCandidates(candidates: readonly string[]): void
  /** Sends encrypted bytes to the peer, and takes ownership of them. */
  send(channel: CarrierChannel, bytes: Uint8Array): void
  /** Releases the connection. It reports nothing to its host afterwards. */
  close(): void
}

/** What a connection needs from the negotiation that has created it. */
export interface DirectPathHost {
  readonly endpoint: Endpoint
  /** Passes an input to the negotiation machine. */
  dispatch(input: NegotiationInput): void
  /** Returns the host name of the only TURN server to use, if the peers have chosen one. */
  getTurnServer(): string | undefined
  /**
   * If the networks of the two peers are unlikely to allow a connection, ends the attempt and
   * returns true. Call it before answering an offer, once the ICE servers are known.
   */
  tryToSkip(): boolean

  onMessage(frame: Uint8Array): void
  /** Called when the connection turns out to use either peer's TURN server. */
  onTurnUsed(): void
  /** Records an error of the platform for `status()`. It does not end the connection. */
  onFailure(error: unknown): void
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
  /** `id` is the number by which both peers, and the machine's inputs, refer to the connection. */
  create(id: number, servers: IceServers, host: DirectPathHost): DirectPath
}
