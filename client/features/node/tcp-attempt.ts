// One attempt to connect two Node peers over TCP (see protocol/features/node/README.md). The
// offerer and the answerer both run this class:
//
// 1. Each puts its addresses and a random token into its offer or answer.
// 2. Each dials all of the other's addresses, and sends `hello`. The answerer also replies with a
//    hello on the sockets that it accepts.
// 3. The offerer sends `chosen` on the first socket on which it gets a hello. Both keep that one.
//
// Both frames carry the hash of the receiver's token, which shows that they belong to this attempt.
// The tokens travel over the encrypted link, so a stranger's socket is never chosen.
//
// In step 2, the peers also punch, which is TCP's simultaneous open: both dial each other at once
// from ports that they have announced, so that each NAT takes the incoming packets for a reply.

import { createHash, randomBytes, randomInt } from 'node:crypto'
import { connect, isIP } from 'node:net'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import type {
  Address,
  TcpDescription,
  Transport,
} from '../../../protocol/features/node/addresses.ts'
import type { TcpFrameKind } from '../../../protocol/features/node/frames.ts'
import { ADDRESSES_MAX } from '../../../protocol/features/node/limits.ts'
import { FrameSocket } from './frame-socket.ts'
import { mayDial } from './local-addresses.ts'
import { ROUTING_KEY_BYTES, type TcpListener } from './tcp-listener.ts'

/** A simultaneous open is retried, because a NAT may reject the first SYN. */
const PUNCH_TRIES = 5
const PUNCH_SPACING_MS = 100

interface TcpAttemptOptions {
  readonly listener: TcpListener
  readonly isOfferer: boolean
  readonly addresses: readonly Address[]
  readonly publicIp: string | undefined
  /** Called when the attempt succeeds. The caller takes ownership of the socket. */
  onConnected(socket: FrameSocket, transport: Transport): void
}

/** This range lies below the ephemeral ports that operating systems assign to outgoing sockets. */
const PUNCH_PORTS = { min: 10_000, max: 32_768 }
/** Each peer dials the other's addresses, one address that it already knew, and one punch. */
const DIALS_PER_PEER_MAX = ADDRESSES_MAX + 2
const SOCKETS_MAX = 2 * DIALS_PER_PEER_MAX

export class TcpAttempt {
  /** The TCP part of our offer or answer. */
  readonly ownDescription: TcpDescription
  /** The same from the peer, which is undefined until `start`. */
  #peerDescription: TcpDescription | undefined
  readonly #options: TcpAttemptOptions
  readonly #sockets = new Map<FrameSocket, Transport>()
  /** The offerer's sockets on which a hello has arrived ahead of the peer's answer. */
  readonly #socketsWithEarlyHello = new Set<FrameSocket>()
  readonly #stopExpecting: () => void
  #punchTimer: ReturnType<typeof setTimeout> | undefined

  constructor(options: TcpAttemptOptions) {
    const { listener, addresses, publicIp } = options
    const punch =
      publicIp === undefined
        ? undefined
        : { host: publicIp, port: randomInt(PUNCH_PORTS.min, PUNCH_PORTS.max) }
    this.#options = options
    this.ownDescription = { token: randomBytes(32).toString('hex'), punch, addresses }
    this.#stopExpecting = listener.expect(
      'hello',
      hashToken(this.ownDescription),
      (socket, tokenHash) => this.#onIncomingSocket(socket, tokenHash),
    )
  }

  /** Starts dialling. `knownAddress` is an address at which we have already reached this peer. */
  start(theirs: TcpDescription, knownAddress: Address | undefined): void {
    this.#peerDescription = theirs

    // The answerer's hello may have arrived before its answer did.
    const [early] = this.#socketsWithEarlyHello
    if (early !== undefined) {
      return this.#choose(early, theirs)
    }

    const allowed = theirs.addresses.filter(mayDial)
    for (const { host, port } of knownAddress ? [knownAddress, ...allowed] : allowed) {
      const socket = new FrameSocket(connect({ host, port }))
      this.#addSocket(socket, 'tcp')
      socket.send('hello', hashToken(theirs))
    }

    this.#punch(theirs, PUNCH_TRIES)
  }

  close(): void {
    this.#stopExpecting()
    clearTimeout(this.#punchTimer)

    for (const socket of this.#sockets.keys()) {
      socket.close()
    }

    this.#sockets.clear()
    this.#socketsWithEarlyHello.clear()
  }

  /** Called when the peer has dialled us, and the listener has read its hello. */
  #onIncomingSocket(socket: FrameSocket, tokenHash: Uint8Array): void {
    if (this.#sockets.size >= SOCKETS_MAX) {
      return socket.close()
    }

    this.#addSocket(socket, 'tcp')

    // The offerer handles this hello like one on a socket that it has dialled itself.
    if (this.#options.isOfferer) {
      return this.#onFrame(socket, 'hello', tokenHash)
    }

    // The answerer returns the hello. It calls `start` as soon as it has sent its token, so it has
    // the peer's description before anyone can dial it.
    if (this.#peerDescription !== undefined) {
      socket.send('hello', hashToken(this.#peerDescription))
    }
  }

  /**
   * Tries a simultaneous open, relying on most NATs to preserve the source port. Node cannot also
   * listen on that port, but a simultaneous open needs no listener.
   */
  #punch(theirs: TcpDescription, triesLeft: number): void {
    const from = this.ownDescription.punch
    const to = theirs.punch
    if (from === undefined || to === undefined) {
      return
    }

    const isBehindSameNat = from.host === to.host
    const isSameFamily = isIP(from.host) === isIP(to.host)
    if (isBehindSameNat || !isSameFamily || !mayDial(to)) {
      return
    }

    const socket = new FrameSocket(connect({ host: to.host, port: to.port, localPort: from.port }))
    this.#addSocket(socket, 'tcp-punched', () => {
      if (triesLeft > 1) {
        this.#punchTimer = setTimeout(() => this.#punch(theirs, triesLeft - 1), PUNCH_SPACING_MS)
      }
    })

    socket.send('hello', hashToken(theirs))
  }

  #addSocket(socket: FrameSocket, transport: Transport, onFailure?: () => void): void {
    this.#sockets.set(socket, transport)
    socket.onFrame = (kind, tokenHash) => this.#onFrame(socket, kind, tokenHash)
    socket.onClose = () => {
      this.#socketsWithEarlyHello.delete(socket)

      // A socket that we closed ourselves is no longer in the map, and has not failed.
      if (this.#sockets.delete(socket)) {
        onFailure?.()
      }
    }
  }

  /** Handles a `hello` or a `chosen` frame. Both must carry the hash of our token. */
  #onFrame(socket: FrameSocket, kind: TcpFrameKind, tokenHash: Uint8Array): void {
    if (!equalBytes(tokenHash, hashToken(this.ownDescription))) {
      return socket.close()
    }

    // The answerer sends nothing but hellos, so the offerer need not check the kind. The answerer
    // has no use for a hello here, because it only waits for the offerer's choice.
    if (this.#options.isOfferer) {
      this.#chooseOnceAnswered(socket)
    } else if (kind === 'chosen') {
      this.#finish(socket)
    }
  }

  /** The offerer chooses once it has both a hello and the answer, which arrive in either order. */
  #chooseOnceAnswered(socket: FrameSocket): void {
    if (this.#peerDescription === undefined) {
      this.#socketsWithEarlyHello.add(socket)
    } else {
      this.#choose(socket, this.#peerDescription)
    }
  }

  #choose(socket: FrameSocket, theirs: TcpDescription): void {
    socket.send('chosen', hashToken(theirs))
    this.#finish(socket)
  }

  /** Hands the socket to the caller, and closes all others. */
  #finish(socket: FrameSocket): void {
    const transport = this.#sockets.get(socket) ?? 'tcp'
    this.#sockets.delete(socket)
    this.close()
    socket.raiseFrameSizeLimit()
    this.#options.onConnected(socket, transport)
  }
}

/**
 * The peer chooses both its token and the addresses that we dial. We send only a hash of the token,
 * so that the peer cannot make us send bytes of its choice to a host of its choice.
 */
function hashToken({ token }: TcpDescription): Uint8Array {
  return createHash('sha256').update(token).digest().subarray(0, ROUTING_KEY_BYTES)
}
