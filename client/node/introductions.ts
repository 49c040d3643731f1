// Establishes links without the edge, on behalf of finder.ts. Two peers exchange their ids over a
// TCP socket, which then carries their signaling and relayed traffic in place of a room. The ids
// are only claims until the link's handshake has verified them.
//
// An *introduction* is the first frame in each direction. It holds a *tag*, which is derived from
// the group name that was passed to `findPeers`, and the sender's peer id and connection id. A
// *circuit* is the route through such a socket that the link then uses.

import { connect } from 'node:net'
import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { PEER_ID_BYTES, type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { SESSION_BYTES } from '../../protocol/core/wire/frame-registry.ts'
import type { Address } from '../../protocol/node/addresses.ts'
import { VERIFY_MS } from '../../protocol/node/limits.ts'
import { type Endpoint, nowMs } from '../core/index.ts'
import { getLinks, HandshakeLimit } from '../core/internals.ts'
import type { NodeConnector } from './connector.ts'
import { FrameSocket } from './frame-socket.ts'
import { ROUTING_KEY_BYTES } from './tcp-listener.ts'

/**
 * Maximum number of sockets from peers that are not verified yet. Beyond this, the oldest is
 * closed.
 */
const UNVERIFIED_MAX = 256

const NO_ANSWER_MESSAGE =
  'no answer; check that the peer is running, uses the same name and network, and accepts this id'

export interface IntroductionsOwner {
  accepts(id: PeerId): boolean
  /** True once the endpoint has proved that it belongs to the group. */
  isFound(endpoint: Endpoint): boolean
  /** Called when a link exists to an endpoint that may belong to the group. */
  onIntroduced(endpoint: Endpoint, source: string): void
}

type Connector = Pick<NodeConnector, 'host' | 'tcpListener' | 'rememberAddress' | 'forgetAddress'>

type SocketOrigin =
  | { readonly kind: 'incoming' }
  | { readonly kind: 'outgoing'; readonly address: Address }

interface LinkSocket {
  readonly socket: FrameSocket
  readonly isOutgoing: boolean
  /** Closes the socket and ends its link. */
  end(): void
}

export class Introductions {
  readonly #connector: Connector
  readonly #groupTag: Uint8Array
  readonly #owner: IntroductionsOwner
  readonly #ownIntroduction: Uint8Array
  readonly #sockets = new Set<FrameSocket>()
  /** The socket that carries each link, by connection id. */
  readonly #linkSockets = new Map<string, LinkSocket>()
  /** Sockets whose peers are not verified, the oldest first. */
  readonly #unverified = new Set<FrameSocket>()
  readonly #handshakeLimit = new HandshakeLimit(nowMs)
  readonly #stopExpecting: (() => void) | undefined

  constructor(connector: Connector, tag: Uint8Array, owner: IntroductionsOwner) {
    const { bytes, session } = connector.host.self
    this.#connector = connector
    this.#groupTag = tag
    this.#owner = owner
    this.#ownIntroduction = Buffer.concat([tag, bytes, session])
    this.#stopExpecting = connector.tcpListener?.expect('introduction', tag, (socket, payload) =>
      this.#answerIncoming(socket, payload),
    )
  }

  /**
   * Dials an address, and resolves to the endpoint that answers there. The endpoint's id has not
   * been verified yet.
   */
  dial(address: Address, source: string): Promise<Endpoint> {
    const { promise, resolve, reject } = Promise.withResolvers<Endpoint>()
    const socket = new FrameSocket(connect({ host: address.host, port: address.port }))
    let endpoint: Endpoint | undefined
    this.#closeUnlessVerified(socket, () => endpoint)
    socket.onClose = (error) => reject(error ?? new Error(NO_ANSWER_MESSAGE))

    socket.onFrame = (kind, payload) => {
      endpoint = kind === 'introduction' ? this.#parseIntroduction(payload) : undefined

      if (endpoint === undefined) {
        return socket.close()
      }

      if (address.id !== undefined && address.id !== endpoint.id) {
        reject(new Error(`a different peer answered at this address: ${endpoint.id}`))
        return socket.close()
      }

      // The dial counts as answered even if we go on to refuse the peer.
      resolve(endpoint)

      if (!this.#owner.accepts(endpoint.id)) {
        return socket.close()
      }

      const host = socket.socket.remoteAddress ?? address.host
      this.#attach(socket, endpoint, { kind: 'outgoing', address: { host, port: address.port } })
      this.#owner.onIntroduced(endpoint, source)
    }

    socket.send('introduction', this.#ownIntroduction)
    return promise
  }

  /** Protects the endpoint's socket from being closed to make room for unverified ones. */
  markVerified({ connectionId }: Endpoint): void {
    const linkSocket = this.#linkSockets.get(connectionId)
    if (linkSocket !== undefined) {
      this.#unverified.delete(linkSocket.socket)
    }
  }

  close(): void {
    this.#stopExpecting?.()
    for (const socket of this.#sockets) {
      socket.close()
    }
  }

  /** Answers the introduction on a socket that a peer has opened to us. */
  #answerIncoming(socket: FrameSocket, payload: Uint8Array): void {
    const endpoint = this.#parseIntroduction(payload)

    // A source may list our own address, so we may have dialled ourselves. We answer that call too,
    // so that the dialler learns that the address is ours.
    const isSelf = endpoint?.id === this.#connector.host.self.id
    const isWanted = endpoint !== undefined && (isSelf || this.#owner.accepts(endpoint.id))
    if (!isWanted || !this.#handshakeLimit.admits(socket.socket.remoteAddress ?? '')) {
      this.#connector.host.report.dropped('stranger')
      return socket.close()
    }

    this.#closeUnlessVerified(socket, () => endpoint)
    socket.send('introduction', this.#ownIntroduction)

    if (isSelf) {
      socket.close()
    } else {
      this.#attach(socket, endpoint, { kind: 'incoming' })
      this.#owner.onIntroduced(endpoint, 'incoming')
    }
  }

  /**
   * Closes the socket unless its peer is verified in time. `getEndpoint` returns that peer once it
   * has introduced itself.
   */
  #closeUnlessVerified(socket: FrameSocket, getEndpoint: () => Endpoint | undefined): void {
    const timer = setTimeout(() => {
      const endpoint = getEndpoint()
      if (endpoint === undefined || !this.#owner.isFound(endpoint)) {
        socket.close()
      }
    }, VERIFY_MS)

    this.#sockets.add(socket)
    this.#unverified.add(socket)

    const [oldest] = this.#unverified
    if (oldest !== undefined && this.#unverified.size > UNVERIFIED_MAX) {
      this.#unverified.delete(oldest)
      oldest.close()
    }

    socket.socket.once('close', () => {
      clearTimeout(timer)
      this.#sockets.delete(socket)
      this.#unverified.delete(socket)
    })
  }

  /** Runs a link over the socket. */
  #attach(socket: FrameSocket, endpoint: Endpoint, origin: SocketOrigin): void {
    const isOutgoing = origin.kind === 'outgoing'

    // If both peers dial at the same time, both keep the socket that was dialled by the peer with
    // the lower connection id.
    const existing = this.#linkSockets.get(endpoint.connectionId)
    const isOurIdLower = this.#connector.host.self.connectionId < endpoint.connectionId
    const isPreferred = isOutgoing === isOurIdLower
    const hasCrossed = existing !== undefined && existing.isOutgoing !== isOutgoing
    if (hasCrossed && isPreferred && !this.#owner.isFound(endpoint)) {
      existing.end()
    }

    this.#openCircuit(socket, endpoint, origin)
  }

  /** Connects the socket's frames to the link. When the socket closes, the link ends too. */
  #openCircuit(socket: FrameSocket, endpoint: Endpoint, origin: SocketOrigin): void {
    const { host } = this.#connector
    const { connectionId } = endpoint

    // Signaling messages reveal our addresses and can make us dial other hosts, so they are blocked
    // until the handshake is complete.
    const mayPass = (kind: string) =>
      kind === 'relay' || getLinks(host).find(endpoint)?.isReachable === true

    const circuit = getLinks(host).openCircuit(endpoint, (kind, bytes) => {
      if (mayPass(kind)) {
        socket.send(kind, bytes)
      }
    })
    if (circuit === undefined) {
      socket.close() // The link already has another path.
      return
    }

    const end = () => {
      // This socket has already ended, and another one may carry the link by now.
      if (this.#linkSockets.get(connectionId)?.socket !== socket) {
        return
      }

      this.#linkSockets.delete(connectionId)
      this.#connector.forgetAddress(endpoint)
      socket.close()
      circuit.close()
      getLinks(host).close(endpoint)
    }

    this.#linkSockets.set(connectionId, { socket, isOutgoing: origin.kind === 'outgoing', end })
    if (origin.kind === 'outgoing') {
      this.#connector.rememberAddress(endpoint, origin.address)
    }

    socket.allowFullFrames()
    socket.onClose = end
    socket.onFrame = (kind, bytes) => {
      if (kind !== 'relay' && kind !== 'signal') {
        end()
      } else if (mayPass(kind)) {
        circuit.receive(kind, bytes)
      }
    }
  }

  /** Returns undefined if the introduction is malformed, or is for another group. */
  #parseIntroduction(introduction: Uint8Array): Endpoint | undefined {
    const sessionStart = ROUTING_KEY_BYTES + PEER_ID_BYTES
    if (introduction.length !== sessionStart + SESSION_BYTES) {
      return undefined
    }

    if (!equalBytes(introduction.subarray(0, ROUTING_KEY_BYTES), this.#groupTag)) {
      return undefined
    }

    const id = peerIdText(introduction.subarray(ROUTING_KEY_BYTES, sessionStart))
    return { id, connectionId: toBase64url(introduction.subarray(sessionStart)) }
  }
}
