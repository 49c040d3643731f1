// A circuit connects us to another client through a third peer, without the edge. Like a room, it
// forwards the encrypted messages of our *link* to that client, and the *signals* that negotiate a
// direct connection. A feature opens one with `openCircuit` (host/link-control.ts), and carries the
// bytes to and from the third peer itself.
//
// Rooms and topics grant access to a connection id, and here no edge vouches for that id. Each end
// therefore proves its own during the handshake. Otherwise a removed device, which still has its
// user's key, could take the place of that user's other device.

import { fromBase64url } from '../../../protocol/core/base/encoding.ts'
import { RateLimiter } from '../../../protocol/core/base/rate-limiter.ts'
import type { Rate } from '../../../protocol/core/base/token-bucket.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import { deriveConnectionKey } from '../../../protocol/core/identity/keys.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import {
  appendProof,
  type ClaimedSender,
  hasProof,
  needsProof,
  verifyProof,
} from '../../../protocol/core/session/handshake/connection-proof.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { bothEnds } from '../base/path.ts'
import type { ClientParts } from '../client-parts.ts'
import type { Links } from './links.ts'
import type { PeerLink } from './peer-link.ts'
import type { CircuitRelay, RelayPath } from './relay.ts'

/** `relay` is an encrypted message of the link, and `signal` is a signal. */
type PayloadKind = 'relay' | 'signal'

/** Forwards bytes to the circuit at the other end. Delivery is not guaranteed. */
export type Forward = (kind: PayloadKind, bytes: Uint8Array) => void

/**
 * Limits the unacknowledged bytes of each of the link's message sequences (lanes) to two full
 * fragments. The third peer queues what it cannot forward yet, so waiting for acknowledgements
 * slows us down to its rate. The link's usual window would overflow that peer's buffer, and delay
 * everything else for seconds.
 */
const WINDOW_BYTES = 128 * KIB

/** Limits how often the third peer can make us verify a signature. */
const PROOF_RATE: Rate = { perSecond: 4, burst: 20 }

export class Circuit implements CircuitRelay {
  readonly isCircuit = true
  isConfirmed = false
  readonly #parts: ClientParts
  readonly #remote: ClaimedSender
  readonly #proofLimiter = new RateLimiter()
  readonly #links: Links
  readonly #link: PeerLink
  readonly #path: RelayPath
  readonly #onReachChanged: (link: PeerLink) => void
  #onStall: (() => void) | undefined

  /** `onReachChanged` is called when the circuit has been confirmed, and when it has closed. */
  constructor(
    remote: Endpoint,
    forward: Forward,
    parts: ClientParts,
    links: Links,
    onReachChanged: (link: PeerLink) => void,
  ) {
    // A connection id is the session in base64url.
    const { id, connectionId } = remote
    const peer = parsePeerId(id)
    const session = fromBase64url(connectionId) as Uint8Array

    this.#parts = parts
    this.#remote = { peer, session }
    this.#links = links
    this.#onReachChanged = onReachChanged
    this.#path = createPath(parts, session, forward)

    this.#link = links.arrived(this, { id, connectionId, peer })
    this.#link.limitWindow(WINDOW_BYTES)
  }

  pathTo(): RelayPath {
    return this.#path
  }

  /** Handles the bytes that the other end has forwarded. */
  receive(kind: PayloadKind, bytes: Uint8Array): void {
    if (kind === 'signal') {
      this.#link.receiveSignal(bytes)
    } else if (hasProof(bytes)) {
      void this.#receiveWithProof(bytes)
    } else if (needsProof(bytes)) {
      this.#link.dropped('wrong-peer')
    } else {
      this.#link.receiveRelayed(this, bytes)
    }
  }

  /** Passes a handshake message on if it comes from the client that owns the connection id. */
  async #receiveWithProof(bytes: Uint8Array): Promise<void> {
    if (!this.#proofLimiter.take(PROOF_RATE, 1, nowMs()).ok) {
      return this.#link.dropped('rate-limited')
    }

    const message = await verifyProof(this.#parts.suite, this.#remote, bytes)
    if (message === undefined) {
      return this.#link.dropped('wrong-peer')
    }

    this.#link.receiveRelayed(this, message)
  }

  /**
   * Records that the other client has answered through this circuit. From now on it counts as
   * reachable, even if it loses its connection to the edge.
   */
  confirm(onStall: () => void): void {
    this.isConfirmed = true
    this.#onStall = onStall
    this.#onReachChanged(this.#link)
  }

  /** The link calls this when it has resent something several times without getting it through. */
  reportStall(): void {
    this.#onStall?.()
  }

  /**
   * Closes the circuit. A direct connection that was made through it stays open.
   *
   * Pass `isCutOff` if the circuit closes because the third peer has stopped forwarding.
   */
  close(isCutOff = false): void {
    // An interrupted handshake may have left the two ends with different keys. The link would take
    // seconds to notice, during which the next circuit would seem broken too.
    if (isCutOff && !this.#link.isDirectAlive) {
      this.#link.ensureSecure().restartHandshake()
    }

    this.#link.limitWindow(Number.POSITIVE_INFINITY)

    if (!this.#link.isClosed) {
      // We pass no `access`, because only a room can state an endpoint's rights.
      const { id, connectionId } = this.#link
      this.#links.departed(this, { id, connectionId })
    }

    this.isConfirmed = false
    this.#onReachChanged(this.#link)
  }
}

function createPath(
  { network, identity, suite, failures }: ClientParts,
  remoteSession: Uint8Array,
  forward: Forward,
): RelayPath {
  // The handshake binds its keys to a room, and to the address and session of both ends in it. All
  // circuits use one reserved name and no addresses.
  const room = 'waypost/circuit'
  const ours = { address: 0, session: identity.session }
  const theirs = { address: 0, session: remoteSession }

  async function sendWithProof(message: Uint8Array): Promise<void> {
    const key = await deriveConnectionKey(suite, identity.sessionSecret)
    forward('relay', await appendProof(message, key))
  }

  const path: RelayPath = {
    via: 'relay',
    binding: (role) => ({ kind: 'relay', network, room, ...bothEnds(role, ours, theirs) }),
    isSameAs: (earlier) => earlier === path,
    send(_channel, bytes) {
      if (needsProof(bytes)) {
        sendWithProof(bytes).catch(failures.reporter('encrypting'))
      } else {
        forward('relay', bytes)
      }
    },
    sendSignal: (bytes) => forward('signal', bytes),
    giveUp: () => {}, // A circuit may lose data, and the link recovers from that by itself.
  }

  return path
}
