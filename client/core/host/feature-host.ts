// The interface between the client and its features. A feature gets its host from `hostOf(waypost, 'name')` and needs no other object of the core.

import type { Share } from '../../../protocol/core/base/shares.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { SendOptions, Via } from '../api.ts'
import type { Endpoint, FeatureStatus, PeerId, WaypostStream } from '../base/types.ts'
import type { EdgeClock } from '../edge/edge-clock.ts'
import type { EdgeRequest } from '../edge/edge-fetch.ts'
import type { Identity } from '../identity/identity.ts'
import type { Storage } from '../identity/storage.ts'
import type { Carry, Circuit } from '../link/circuit.ts'
import type { Handling, PeerLink } from '../link/peer-link.ts'
import type { ActiveRoom } from '../room/active-room.ts'
import type { SelectiveRoom, SelectiveRoomOptions } from '../room/selective-room.ts'
import type { Connector } from '../webrtc/direct-path.ts'
import type { AwayHandler, MessageOutlet } from './away-handler.ts'
import type { EdgeDirectory } from './edge-directory.ts'
import type { MediaHandler, RoomOf } from './media-handler.ts'

export interface FeatureHost {
  /** This client, with the key that signs what the feature publishes. The key signs no passes and no handshakes. */
  readonly self: Omit<Identity, 'sessionSecret' | 'featureKey'>
  /** Resolves to 32 secret bytes for this identity, network, feature and label. A restored backup gives the same bytes. */
  secret(label: string): Promise<Uint8Array>
  /** True if the identity is kept on this device. Others last as long as the client. */
  readonly isPersistent: boolean
  readonly network: string
  readonly suite: Suite
  /** The date by which signed records are made and expire. It is corrected by the edge. */
  readonly clock: EdgeClock
  /** Aborted when the client closes. Its reason is the `closed` error that callers of the feature get. */
  readonly signal: AbortSignal
  /** Calls the handler when the client closes. The storage stays open until the handler's promise settles. */
  onClose(save: () => Promise<unknown>): void

  /**
   * Calls the handler when a tab connects or disconnects, and at once for each tab that is connected already. A tab that shares no room
   * with the application counts as connected while the link to it is direct.
   */
  onPeer(handler: (tab: Endpoint, isConnected: boolean) => void): void
  /**
   * Sends bytes to the same feature of a connected peer: to one tab, or to the peer's latest tab.
   * Resolves when the tab has them. Rejects with `queue-full` if too many messages wait for the peer.
   * Hidden and large rooms make no links by themselves. With `mayHandshake`, a link is made through the room first.
   */
  send(
    to: Endpoint | PeerId,
    bytes: Uint8Array,
    options?: Pick<SendOptions, 'reliable' | 'priority'> & { readonly mayHandshake?: boolean },
  ): Promise<void>
  /** Calls the handler for each message from the same feature of a peer. The bytes are the handler's to keep. */
  onMessage(handler: (from: Endpoint, bytes: Uint8Array) => void): void
  /**
   * Ignores the messages and streams of peers that lack this right on a closed edge. A feature must call this if its links offer
   * something that the edge would refuse.
   */
  requireRight(right: 'mail' | 'dht'): void
  /** Opens a stream to the same feature of a peer. Throws if the peer is unreachable. */
  openStream(to: Endpoint | PeerId, options?: { readonly share?: Share }): WaypostStream
  onStream(handler: (stream: WaypostStream, from: Endpoint) => void): void
  /** Lets the feature decide when streams may send: those of the application and of all features. */
  shapeStreams(shaper: StreamShaper): void
  /** Returns true if a stream to the peer can be opened. */
  canReach(peer: PeerId): boolean
  /** Returns true if the application has blocked the peer. */
  isBlocked(peer: PeerId): boolean
  /**
   * Lets the feature deliver the application's messages to peers that no link reaches, and messages from them to the application. Throws if
   * another feature does.
   */
  onAway(handler: AwayHandler): MessageOutlet

  /**
   * Lets the feature carry the sound and pictures of rooms. Returns a function that finds the application's room of a name. Throws if
   * another feature does.
   */
  onMedia(handler: MediaHandler): RoomOf

  /** Joins a room that the application does not see, unless it joins the same room. */
  joinRoom(name: string, timeoutMs?: number): HiddenRoom
  /** Resolves when all features of the client are open. */
  readonly allOpen: Promise<unknown>

  /** The feature's own, for this identity and network. All tabs of the identity share it. */
  readonly storage: Storage

  /** Requests a path of the edge, about this network. Only writes carry the pass. Rejects if the edge does not answer. */
  fetch(path: string, init?: EdgeRequest): Promise<Response>

  /** Counts something that a peer sent and the feature did not use. */
  dropped(reason: string): void
  /**
   * Returns a handler for the errors of background work, which no caller waits for. They are counted in `status().report.failures`, with
   * the last message, unless the client is closing.
   *
   * @example
   * storage.commit(changes).catch(host.reportFailure('storing a contact'))
   */
  reportFailure(activity: string): (error: unknown) => undefined
  /** Shows what the function returns in `waypost.status()`, under the feature's name. */
  showStatus(read: () => unknown): void

  /** For features that use several edges, or decide which the client uses. */
  readonly edges: EdgeDirectory
  /** For features that decide which peers the client connects to. */
  readonly links: LinkControl
}

export type HiddenRoom = Pick<ActiveRoom, 'isHidden' | 'leave' | 'members' | 'state' | 'wait'>

export interface LinkControl {
  /** False if the platform or the application allows no direct connections. */
  readonly canConnect: boolean
  /** False behind a NAT or a firewall that most peers cannot pass. */
  readonly isReachable: boolean
  /** True if the edge checks access. Then a peer whose rights no room has stated has none. */
  readonly isEdgeClosed: boolean
  readonly all: readonly LinkView[]
  /** Returns the link to a tab, or to the peer's latest tab. */
  of(tab: Endpoint | PeerId): LinkView | undefined
  /** Calls the handler when a link has changed its path, or has ended. */
  onChange(handler: (tab: Endpoint) => void): void
  /** Makes a direct connection to a tab that a room or a circuit reaches. */
  connect(tab: Endpoint): void
  /** Lets the application exchange messages with the tab, as if they had met in a room. */
  meet(tab: Endpoint): void
  /** Replaces the browser's WebRTC. Call it before the client has any link. */
  connectWith(connector: Connector): Promise<void>
  /** Ends the link, unless the application has met the tab. */
  close(tab: Endpoint): void
  /** Sets the number of direct connections above which those that only features want are declined. */
  limit(connections: number): Promise<void>
  /** Makes a link through another peer. Returns undefined if the tab is blocked, or has a path already. */
  openCircuit(tab: Endpoint, carry: Carry): Pick<Circuit, 'receive' | 'close'> | undefined
  /** When this client last sent an unreliable message. */
  readonly datagramAtMs: number
  /** When the application last sent a message in a room. */
  readonly messageAtMs: number
  /** True while sound or pictures travel to or from a peer. */
  readonly hasCall: boolean
  /** Resolves to what an `RTCPeerConnection` needs, with credentials that are good now. */
  rtcConfiguration(): Promise<RTCConfiguration>
  /** Joins a hidden room in which the feature chooses the members to connect to. */
  joinRoom(options: SelectiveRoomOptions): SelectiveRoom
  /** How many messages links delivered, and gave up, since the client started. */
  readonly deliveries: { readonly delivered: number; readonly failed: number }
  /** The rooms that this client is in, with its links to their members. */
  readonly rooms: readonly RoomLinks[]
}

export interface LinkView {
  readonly tab: Endpoint
  readonly isReachable: boolean
  /** True if a direct connection exists or is being made. */
  readonly isConnecting: boolean
  /** When something last came on the direct connection. Undefined unless that is open. */
  readonly heardAtMs: number | undefined
  readonly roundTripMs: number | undefined
  /** True if the application has met the tab, a room links it to all members or keeps its links, or a stream is open. */
  readonly isUsed: boolean
}

export interface StreamShaper {
  /** Resolves to the number of bytes that the stream may send now. Returns undefined if it may send all. */
  turn(to: Endpoint, share: Share, bytes: number): Promise<number> | undefined
  /** The tab acknowledged bytes of our streams, or sent bytes of its own. */
  moved(tab: Endpoint, isOurs: boolean, bytes: number): void
}

export interface RoomLinks {
  readonly name: string
  readonly links: readonly RoomLink[]
  /** Sends bytes to the same feature of the room itself, together with what else is sent in this turn. */
  sendToEdge(bytes: Uint8Array): void
}

export interface RoomLink {
  readonly peer: PeerId
  /** Of the peer, in this room. */
  readonly address: number
  /** Undefined while the link cannot carry messages. */
  readonly via: Via | undefined
  readonly roundTripMs: number | undefined
}

export interface ClientFeatures {
  /** The feature that delivers messages while no link does. */
  readonly away: AwayHandler | undefined
  readonly media: MediaHandler | undefined
  readonly shaper: StreamShaper | undefined
  readonly status: FeatureStatus
  hostOf(feature: string): FeatureHost
  /** Gives a message to the feature that it names. */
  receive(from: Endpoint, message: Uint8Array): void
  /** Holds a message of a tab that the application may be about to meet. */
  hold(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void
  linkChanged(link: PeerLink): void
  edgeMoved(): void
  abort(): void
  /** Resolves when features have saved what they need. */
  close(): Promise<void>
}
