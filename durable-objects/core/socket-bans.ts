// Keeps banned peers out of one Durable Object. The decision belongs to features such as the
// blacklist, which `guards` combines. This class tells them how each socket's peer behaves, and
// closes the sockets of the peers that they ban.

import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import type { RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import type { Refusal } from './feature.ts'
import { PeerGuards } from './peer-guards.ts'
import type { Tags } from './socket-tags.ts'

/** The object's open sockets. Each has a `peer` tag, which names its client. */
interface SocketTable {
  find(tag: 'peer', value: string): WebSocket[]
  tagsOf(socket: WebSocket): Tags
  close(socket: WebSocket, refusal: RefusalCode, retryAfterMs: number): void
}

interface BanOptions {
  readonly ctx: DurableObjectState
  readonly env: unknown
  readonly network: string
  /** Called after the sockets of a banned peer have been closed, even if it had none. */
  readonly onPeerBanned: ((peer: Uint8Array) => void) | undefined
}

export class SocketBans {
  readonly #sockets: SocketTable
  readonly guards: PeerGuards
  readonly #onPeerBanned: ((peer: Uint8Array) => void) | undefined
  /** Saves decoding a socket's `peer` tag for every frame. */
  readonly #peers = new WeakMap<WebSocket, Uint8Array | undefined>()

  constructor(sockets: SocketTable, { ctx, env, network, onPeerBanned }: BanOptions) {
    this.#sockets = sockets
    this.#onPeerBanned = onPeerBanned

    const host = { ctx, env, network, close: this.closePeer.bind(this) }
    this.guards = new PeerGuards(host)
  }

  closePeer(peer: Uint8Array, { code, retryAfterMs }: Refusal): void {
    for (const socket of this.#sockets.find('peer', toBase64url(peer))) {
      this.#sockets.close(socket, code, retryAfterMs)
    }

    this.#onPeerBanned?.(peer)
  }

  async closePeerIfBanned(peer: Uint8Array): Promise<void> {
    const refusal = await this.guards.checkPeer(peer)
    if (refusal !== undefined) {
      this.closePeer(peer, refusal)
    }
  }

  async closeIfBanned(socket: WebSocket): Promise<void> {
    const peer = this.#peerOf(socket)
    if (peer !== undefined) {
      await this.closePeerIfBanned(peer)
    }
  }

  /** Call this when a client sends something. If it is banned, it is closed soon afterwards. */
  noteActive(socket: WebSocket): void {
    const peer = this.#peerOf(socket)
    if (peer !== undefined) {
      this.guards.onPeerActive(peer)
    }
  }

  /** Reports that we have dropped one of the client's frames. That can lead to a ban. */
  noteDropped(socket: WebSocket, reason: string): void {
    const peer = this.#peerOf(socket)
    if (peer !== undefined) {
      this.guards.onDropped(peer, reason)
    }
  }

  /** A third-party client has no peer id if both its user and its IP address are unknown. */
  #peerOf(socket: WebSocket): Uint8Array | undefined {
    if (!this.#peers.has(socket)) {
      const peerText = this.#sockets.tagsOf(socket).peer
      this.#peers.set(socket, peerText ? fromBase64url(peerText) : undefined)
    }

    return this.#peers.get(socket)
  }
}
