// Lets two Node peers meet without the edge, on behalf of finder.ts. One dials the other over TCP,
// and each sends an introduction. The socket then takes the place of a room at the edge, and relays
// the link's frames as a circuit.
//
// Anyone can claim an endpoint's id. So every socket with that claim becomes a circuit, until one
// is proven by a frame that only the endpoint can have made. The link then answers on that one, and
// further sockets are refused. An impostor can therefore neither keep the real peer out, nor take
// its place. A socket whose peer has not also proved that it belongs to the group is closed after a
// timeout, or to make room.

import { connect } from 'node:net'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { PEER_ID_BYTES, type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { SESSION_BYTES as CONNECTION_ID_BYTES } from '../../../protocol/core/wire/frame-registry.ts'
import type { Address } from '../../../protocol/features/node/addresses.ts'
import { VERIFY_MS } from '../../../protocol/features/node/limits.ts'
import { type CircuitEnd, type Endpoint, getLinks } from '../../host/index.ts'
import type { NodeConnector } from './connector.ts'
import { FrameSocket } from './frame-socket.ts'
import { TAG_BYTES } from './group-key.ts'

/**
 * Maximum number of sockets that are not verified yet. Beyond this, we close the oldest of the
 * address that has the most, so that a flood hurts only its own address.
 */
const UNVERIFIED_MAX = 256

const NO_ANSWER_MESSAGE =
  'no answer; check that the peer is running, uses the same name and network, and accepts this id'

interface IntroductionsOwner {
  mayAdd(id: PeerId): boolean
  isVerified(endpoint: Endpoint): boolean
  /** Called when a link exists to an endpoint that may belong to the group. */
  onIntroduced(endpoint: Endpoint, source: string): void
}

type IntroductionsConnector = Pick<
  NodeConnector,
  'host' | 'tcpListener' | 'rememberAddress' | 'forgetAddress'
>

interface SocketCircuit {
  readonly endpoint: Endpoint
  readonly end: CircuitEnd
}

export class Introductions {
  readonly #connector: IntroductionsConnector
  readonly #groupTag: Uint8Array
  readonly #owner: IntroductionsOwner
  readonly #ownIntroduction: Uint8Array
  readonly #sockets = new Set<FrameSocket>()
  readonly #stopExpecting: (() => void) | undefined
  readonly #circuits = new Map<FrameSocket, SocketCircuit>()

  constructor(connector: IntroductionsConnector, tag: Uint8Array, owner: IntroductionsOwner) {
    const { bytes: peerIdBytes, session: connectionIdBytes } = connector.host.self
    this.#connector = connector
    this.#groupTag = tag
    this.#owner = owner
    this.#ownIntroduction = Buffer.concat([tag, peerIdBytes, connectionIdBytes])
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

    // These handlers serve only until the first frame. `#attach` then replaces them.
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
      this.#attach(socket, endpoint, reached)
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
      this.#attach(socket, endpoint)
      this.#owner.onIntroduced(endpoint, 'incoming')
    }
  }

  #isVerified(socket: FrameSocket): boolean {
    const circuit = this.#circuits.get(socket)
    return circuit?.end.isProven === true && this.#owner.isVerified(circuit.endpoint)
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

  // ---- links over the sockets -------------------------------------------------------------------

  /**
   * Takes over the socket and its handlers, and either runs the link over it or closes it.
   * `dialled` is its address, if it is we who have dialled.
   */
  #attach(socket: FrameSocket, endpoint: Endpoint, dialled?: Address): void {
    const links = getLinks(this.#connector.host)
    const rivals = this.#circuitsTo(endpoint)

    const end = links.openCircuit(endpoint, (frame) => socket.send('control', frame), {
      isCutOff: rivals.length > 0 && !rivals.some((rival) => rival.end.isProven),
      source: socket.tcp.remoteAddress ?? '',
    })

    // The endpoint is blocked, or can already be reached.
    if (end === undefined) {
      return socket.close()
    }

    this.#circuits.set(socket, { endpoint, end })
    if (dialled !== undefined) {
      this.#connector.rememberAddress(endpoint, dialled)
    }

    socket.raiseFrameSizeLimit()
    socket.onFrame = (kind, frame) => (kind === 'control' ? end.receive(frame) : socket.close())
    socket.onClose = () => {
      this.#circuits.delete(socket)
      end.close()

      if (this.#circuitsTo(endpoint).length === 0) {
        this.#connector.forgetAddress(endpoint)

        if (!links.find(endpoint)?.isReachable) {
          links.close(endpoint)
        }
      }
    }
  }

  #circuitsTo({ id, connectionId }: Endpoint): SocketCircuit[] {
    return [...this.#circuits.values()].filter(
      ({ endpoint }) => endpoint.id === id && endpoint.connectionId === connectionId,
    )
  }
}
