// Tracks which peers belong to a group of `findPeers` (finder.ts). Once a link works, both peers
// prove that they know the group's name, and only then is the peer revealed to the application.
//
// An endpoint is one running client of a peer, and a link is our encrypted connection to it. An
// endpoint is a *candidate* until its proof arrives, and then *verified* until its link breaks.
//
// A message is `tag ‖ kind ‖ proof`. The tag identifies the group without revealing its name.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { type Endpoint, type FeatureHost, nowMs } from '../core/index.ts'
import { getLinks } from '../core/internals.ts'
import type { NodePeer } from './api.ts'
import { type GroupKey, TAG_BYTES } from './group-key.ts'

/** Maximum number of peers per finder. Further peers are ignored. */
const VERIFIED_PEERS_MAX = 256

/**
 * An endpoint that may belong to the group. We send it our proof of membership as soon as its link
 * works.
 */
interface Candidate {
  readonly endpoint: Endpoint
  /** The name of the source that found it, such as 'edge'. */
  readonly source: string
  /** When to give up on the candidate. */
  readonly expiresAtMs: number
  isProofSent: boolean
}

/** The kinds of message. Both carry the sender's proof, and a request also asks for one back. */
const REQUEST = 0
const REPLY = 1

interface MembersOwner {
  readonly closed: AbortSignal
  /** Returns true if the application accepts this peer. */
  isAccepted(id: PeerId): boolean
  onJoin(peer: NodePeer): void
  onLeave(peer: NodePeer): void
}

export class GroupMembers {
  readonly #host: FeatureHost
  readonly #key: GroupKey
  readonly #owner: MembersOwner
  /** Both maps are keyed by connection id. */
  readonly #candidates = new Map<string, Candidate>()
  readonly #verified = new Map<string, NodePeer & Endpoint>()

  constructor(host: FeatureHost, key: GroupKey, owner: MembersOwner) {
    this.#host = host
    this.#key = key
    this.#owner = owner
  }

  get peers(): readonly NodePeer[] {
    return [...this.#verified.values()]
  }

  /** Returns true if there is room for this peer, and nothing rules it out. */
  mayAdd(id: PeerId): boolean {
    const { self, peers } = this.#host
    const isFull = this.#verified.size >= VERIFIED_PEERS_MAX
    if (isFull || id === self.id || peers.isBlocked(id)) {
      return false
    }

    return this.#owner.isAccepted(id)
  }

  isVerified({ id, connectionId }: Endpoint): boolean {
    return this.#verified.get(connectionId)?.id === id
  }

  /**
   * Records an endpoint that may belong to the group, and connects to it. If it is already a
   * candidate, it keeps its original source and the later of the two expiry times, and we send it
   * our proof again.
   */
  addCandidate({ id, connectionId }: Endpoint, source: string, expiresAtMs: number): void {
    const endpoint = { id, connectionId }
    const existing = this.#candidates.get(connectionId)
    if (existing !== undefined && existing.expiresAtMs > expiresAtMs) {
      existing.isProofSent = false
    } else {
      this.#candidates.set(connectionId, {
        endpoint,
        source: existing?.source ?? source,
        expiresAtMs,
        isProofSent: false,
      })
    }

    getLinks(this.#host).connect(endpoint)
    this.reviewLink(endpoint)
  }

  removeCandidate({ connectionId }: Endpoint): void {
    this.#candidates.delete(connectionId)
  }

  removeCandidatesFrom(source: string): void {
    for (const [connectionId, candidate] of this.#candidates) {
      if (candidate.source === source) {
        this.#candidates.delete(connectionId)
      }
    }
  }

  expireCandidates(): void {
    for (const [connectionId, { expiresAtMs }] of this.#candidates) {
      if (expiresAtMs <= nowMs()) {
        this.#candidates.delete(connectionId)
      }
    }
  }

  /** Forgets the verified peers, without reporting that they have left. */
  clear(): void {
    this.#verified.clear()
  }

  /** Sends our proof when a candidate's link starts to work. Removes a peer whose link broke. */
  reviewLink({ connectionId }: Endpoint): void {
    const candidate = this.#candidates.get(connectionId)
    const verified = this.#verified.get(connectionId)
    const endpoint = verified ?? candidate?.endpoint
    if (endpoint === undefined || this.#owner.closed.aborted) {
      return
    }

    if (this.#isReachable(endpoint)) {
      if (candidate !== undefined && !candidate.isProofSent) {
        this.#sendProof(endpoint, REQUEST)
        candidate.isProofSent = true
      }

      return
    }

    // The link is down. If it comes back, both sides must prove their membership again.
    if (candidate !== undefined) {
      candidate.isProofSent = false
    }

    if (verified !== undefined) {
      this.#verified.delete(connectionId)
      this.#owner.onLeave(verified)
    }
  }

  #isReachable(endpoint: Endpoint): boolean {
    return getLinks(this.#host).find(endpoint)?.isReachable === true
  }

  #sendProof(to: Endpoint, kind: typeof REQUEST | typeof REPLY): void {
    const message = Buffer.concat([
      this.#key.tag,
      Uint8Array.of(kind),
      this.#key.proof(this.#host.self, to),
    ])

    this.#host.peers.send(to, message).catch((error: WaypostError) => {
      // If the link has ended, we send the proof again when it comes back.
      if (error.code !== 'peer-unreachable') {
        this.#host.report.failure('proving our membership')(error)
      }
    })
  }

  /** Every group sees every message, and ignores those with the tag of another group. */
  receive(from: Endpoint, message: Uint8Array): void {
    const tag = message.subarray(0, TAG_BYTES)
    const kind = message[TAG_BYTES]
    const proof = message.subarray(TAG_BYTES + 1)
    if (!equalBytes(tag, this.#key.tag)) {
      return
    }

    // The application's `accept` is called only for a peer that we have not verified yet.
    const isProof = this.#key.isProof(proof, from, this.#host.self)
    const isMember = isProof && (this.isVerified(from) || this.mayAdd(from.id))
    if (!isMember) {
      return this.#host.report.dropped('not-a-member')
    }

    if (kind === REQUEST) {
      this.#sendProof(from, REPLY)
    }

    if (!this.isVerified(from) && this.#isReachable(from)) {
      this.#addPeer(from)
    }
  }

  #addPeer({ id, connectionId }: Endpoint): void {
    const source = this.#candidates.get(connectionId)?.source ?? 'incoming'
    const peer = { id, connectionId, source }

    this.#verified.set(connectionId, peer)

    // Let the application use the link, and start a direct connection if it is still relayed.
    getLinks(this.#host).reveal(peer)
    getLinks(this.#host).connect(peer)

    this.#owner.onJoin(peer)
  }
}
