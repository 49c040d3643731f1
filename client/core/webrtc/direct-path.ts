// The interfaces around a link's negotiation (negotiation.ts): the link, the connections that it
// creates, and the observer with which a feature steers it. Browsers connect by WebRTC, and a
// feature can supply other transports.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import type { PathName } from '../../../protocol/core/base/traffic.ts'
import type { DirectWatch } from '../../../protocol/core/link/direct-watch.ts'
import type { CarrierChannel } from '../../../protocol/core/link/frames.ts'
import type { LinkObserver } from '../../../protocol/core/link/machine.ts'
import type { LinkUse } from '../../../protocol/core/webrtc/negotiation/eviction.ts'
import type {
  NegotiationInput,
  NegotiationState,
} from '../../../protocol/core/webrtc/negotiation/machine.ts'
import type { NatType } from '../../../protocol/core/webrtc/paths/nat.ts'
import type { SignalFrame } from '../../../protocol/core/wire/signal-frames.ts'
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

export interface DirectCarrier {
  readonly via: 'direct'
  send(frame: Uint8Array, channel: CarrierChannel): void
}

/** What direct connections need from a link. link/peer-link.ts describes these members. */
export interface DirectLink extends Endpoint, LinkUse {
  readonly isVisible: boolean
  readonly via: PathName | undefined
  readonly isDirectAlive: boolean
  readonly hasDirectConnection: boolean
  sendSignal(signal: Uint8Array): void
  setDirect(carrier: DirectCarrier | undefined): void
  receive(carrier: DirectCarrier, frame: Uint8Array): void
  doubtDirect(): void
  closeDirect(): void
  dropped(reason: DropReason): void
}

/** Creates a client's direct connections. */
export interface Connector {
  /** How many of the application's peers it connects to. Further ones take the relay. */
  readonly connectionsMax: number
  /** How many extra connections the streams of all links may have together. Default: none. */
  readonly extraConnectionsMax?: number
  /** Returns false if this client supports none of the transports in the offer. */
  accepts(offer: string): boolean
  /** Only Node peers supply this, since a browser detects its NAT with WebRTC. */
  detectNat?(stunUrls: readonly string[]): Promise<NatType>
  /** Does the work of a first connection ahead of time. */
  prepare?(closed: AbortSignal | undefined): void
  /** The connection answers the offer if there is one, and otherwise makes its own. */
  create(host: DirectPathHost, offer: string | undefined): DirectPath
}

/** One connection, from its offer until it is closed. */
export interface DirectPath {
  acceptAnswer(sdp: string): void
  addCandidate(candidate: string): void
  /** Takes ownership of the frame, and may drop it. */
  send(channel: CarrierChannel, frame: Uint8Array): void
  close(): void
}

/** What a connection needs from its negotiation, which ignores it once it has been closed. */
export interface DirectPathHost {
  readonly endpoint: Endpoint
  /** Resolves to the ICE servers, with fresh TURN credentials if the connection may use those. */
  getIceServers(): Promise<RTCIceServer[]>
  /** Sends our offer or answer. */
  sendDescription(sdp: string): void
  /** Must follow the description. */
  sendCandidate(candidate: string): void
  onMessage(frame: Uint8Array): void
  /**
   * The connection has `opened`, goes through either peer's `turn` server, is `unstable`, is
   * `lost`, or is `unsupported` because the platform has thrown an error.
   */
  report(event: 'opened' | 'turn' | 'unstable' | 'lost' | 'unsupported'): void
  /** Records an error of the platform for `status()`. It does not end the connection. */
  onFailure(error: unknown): void
}

/** A negotiation as its observer sees it. negotiation.ts describes these members. */
export interface ObservedNegotiation {
  readonly link: DirectLink
  readonly shared: { readonly servers: IceServers; readonly connector: Connector }
  readonly isPolite: boolean
  readonly usesTurn: boolean
  readonly state: NegotiationState['kind']
  dispatch(input: Extract<NegotiationInput, { kind: 'skip' | 'replace' }>): void
  sendSignal(signal: SignalFrame): void
}

/** Follows the negotiation of one link, and may steer it. */
export interface NegotiationObserver {
  /** The host of the only TURN server to use, if the peers have chosen one. */
  readonly turnServer: string | undefined
  /** Replaces the usual ICE servers, if it is defined. */
  readonly iceServers: RTCIceServer[] | undefined
  /** Called before a connection is created. Returns false if it has called the attempt off. */
  beginAttempt(): boolean
  onEvent(event: 'opened' | 'unreachable' | 'turn' | 'closed'): void
  receiveProfile(json: string): void
  /** Returns the observer of the link's traffic, for as long as the open connection lasts. */
  observeLink(direct: DirectWatch): LinkObserver
}

/** The extension points through which features change how the client connects directly. */
export interface DirectExtensions {
  /** Replaces the browser's WebRTC. Supply it before the client has any link. */
  readonly connector?: Connector
  /** Measures the client's network, and the paths of its links. */
  readonly probes?: {
    readonly nat: NatType | undefined
    observe(negotiation: ObservedNegotiation): NegotiationObserver
    networkChanged(): void
  }
}
