// Lets two Node peers meet without the edge, on behalf of finder.ts. One dials the other over TCP,
// and each sends an *introduction*: the tag that identifies their group, its peer id, and its
// connection id. socket-circuits.ts then runs a link over the socket.
//
// An introduction is only a claim. A socket is *verified* once the peer has proved over it that it
// has that id and belongs to the group. Until then, it is closed after a timeout, or to make room.

import { connect } from 'node:net'
import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { PEER_ID_BYTES, type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { SESSION_BYTES as CONNECTION_ID_BYTES } from '../../protocol/core/wire/frame-registry.ts'
import type { Address } from '../../protocol/node/addresses.ts'
import { VERIFY_MS } from '../../protocol/node/limits.ts'
import type { Endpoint } from '../core/index.ts'
import { FrameSocket } from './frame-socket.ts'
import { TAG_BYTES } from './group-key.ts'
import { type CircuitConnector, SocketCircuits } from './socket-circuits.ts'
import type { TcpListener } from './tcp-listener.ts'

/**
 * Maximum number of sockets that are not verified yet. Beyond this, we close the oldest of the
 * address that has the most, so that a flood hurts only its own address.
 */
const UNVERIFIED_MAX = 256

const NO_ANSWER_MESSAGE =
  'no answer; check that the peer is running, uses the same name and network, and accepts this id'

export interface IntroductionsOwner {
  mayAdd(id: PeerId): boolean
  isVerified(endpoint: Endpoint): boolean
  /** Called when a link exists to an endpoint that may belong to the group. */
  onIntroduced(endpoint: Endpoint, source: string): void
}

interface IntroductionsConnector extends CircuitConnector {
  /** Undefined if TCP is off. */
  readonly tcpListener: TcpListener | undefined
}

export class Introductions {
  readonly #connector: IntroductionsConnector
  readonly #groupTag: Uint8Array
  readonly #owner: IntroductionsOwner
  readonly #ownIntroduction: Uint8Array
  readonly #sockets = new Set<FrameSocket>()
  readonly #circuits: SocketCircuits
  readonly #stopExpecting: (() => void) | undefined

  constructor(connector: IntroductionsConnector, tag: Uint8Array, owner: IntroductionsOwner) {
    const { bytes: peerIdBytes, session: connectionIdBytes } = connector.host.self
    this.#connector = connector
    this.#groupTag = tag
    this.#owner = owner
    this.#ownIntroduction = Buffer.concat([tag, peerIdBytes, connectionIdBytes])
    this.#circuits = new SocketCircuits(connector)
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
    this.#track(socket)

    // These handlers serve only until the first frame. `attach` then replaces them.
    socket.onClose = (error) => reject(error ?? new Error(NO_ANSWER_MESSAGE))
    socket.onFrame = (kind, payload) => {
      const endpoint = kind === 'introduction' ? this.#parseIntroduction(payload) : undefined
      if (endpoint === undefined) {
        return socket.close()
      }

      if (address.id !== undefined && address.id !== endpoint.id) {
        reject(new Error(`a different peer answered at this address: ${endpoint.id}`))
        return socket.close()
      }

      // The dial counts as answered even if we go on to refuse the peer.
      resolve(endpoint)

      if (!this.#owner.mayAdd(endpoint.id)) {
        return socket.close()
      }

      const reached = { host: socket.tcp.remoteAddress ?? address.host, port: address.port }
      this.#circuits.attach(socket, endpoint, reached)
      this.#owner.onIntroduced(endpoint, source)
    }

    socket.send('introduction', this.#ownIntroduction)
    return promise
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
    const isWanted = endpoint !== undefined && (isSelf || this.#owner.mayAdd(endpoint.id))
    if (!isWanted) {
      this.#connector.host.report.dropped('stranger')
      return socket.close()
    }

    this.#track(socket)
    socket.send('introduction', this.#ownIntroduction)

    if (isSelf) {
      socket.close()
    } else {
      this.#circuits.attach(socket, endpoint)
      this.#owner.onIntroduced(endpoint, 'incoming')
    }
  }

  #isVerified(socket: FrameSocket): boolean {
    const endpoint = this.#circuits.findProvenEndpoint(socket)
    return endpoint !== undefined && this.#owner.isVerified(endpoint)
  }

  /** Remembers a new socket until it closes, and makes room for it among the unverified ones. */
  #track(socket: FrameSocket): void {
    const timer = setTimeout(() => this.#isVerified(socket) || socket.close(), VERIFY_MS)

    this.#sockets.add(socket)
    socket.tcp.once('close', () => {
      clearTimeout(timer)
      this.#sockets.delete(socket)
    })

    const unverified = [...this.#sockets].filter((each) => !this.#isVerified(each))
    if (unverified.length > UNVERIFIED_MAX) {
      const byAddress = Map.groupBy(unverified, ({ tcp }) => tcp.remoteAddress)
      const [largestGroup] = [...byAddress.values()].sort((a, b) => b.length - a.length)
      const oldest = largestGroup?.[0] as FrameSocket

      this.#sockets.delete(oldest)
      oldest.close()
    }
  }

  /** Returns undefined if the introduction is malformed, or is for another group. */
  #parseIntroduction(introduction: Uint8Array): Endpoint | undefined {
    const peerIdEnd = TAG_BYTES + PEER_ID_BYTES
    if (introduction.length !== peerIdEnd + CONNECTION_ID_BYTES) {
      return undefined
    }

    if (!equalBytes(introduction.subarray(0, TAG_BYTES), this.#groupTag)) {
      return undefined
    }

    const id = peerIdText(introduction.subarray(TAG_BYTES, peerIdEnd))
    return { id, connectionId: toBase64url(introduction.subarray(peerIdEnd)) }
  }
}
