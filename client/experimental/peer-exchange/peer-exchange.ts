// In peer exchange, connected peers tell each other about the other peers and edges that they know.
// Peers are described by their *announcements*, which are records that they have signed. This file
// runs the machine that decides what to ask and answer (protocol/experimental/peer-exchange/). It
// carries the machine's messages and verifies announcements. It also saves the edges that peers
// recommend, so that we can fail over to them (referred-edges.ts).

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { orAborted, withDeadline } from '../../../protocol/core/base/promises.ts'
import { responseError } from '../../../protocol/core/edge/error-response.ts'
import { derivePeerId } from '../../../protocol/core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import { verifyRecord } from '../../../protocol/dht/crypto/record-signature.ts'
import { BOOTSTRAP_PEERS_MAX } from '../../../protocol/dht/limits.ts'
import { tryDecodeAnnouncement } from '../../../protocol/dht/records/announcement.ts'
import { readSignedRecord } from '../../../protocol/dht/records/signed-record.ts'
import {
  isDhtRefusal,
  recordExpiryMs,
  type SignedRecord,
  type Verified,
} from '../../../protocol/dht/types.ts'
import { PeerExchangeMachine } from '../../../protocol/experimental/peer-exchange/machine.ts'
import type { AnnouncedPeer } from '../../../protocol/experimental/peer-exchange/peer-table.ts'
import type {
  PeerExchangeEffect,
  PeerExchangeInput,
  Verification,
} from '../../../protocol/experimental/peer-exchange/types.ts'
import { type KnownPeer, ownEdges } from '../../dht/index.ts'
import { type FeatureHost, getLinks, MachineRunner, nowMs, perPeer } from '../../host/index.ts'
import {
  normalizeReferredUrl,
  offerAndSaveReferredEdges,
  readReferredEdges,
} from './referred-edges.ts'

/** How long `dht.peers()` waits for answers before returning the peers known so far. */
const ANSWERS_TIMEOUT_MS = 3_000

export class PeerExchange {
  readonly #host: FeatureHost
  readonly #machine: PeerExchangeMachine
  readonly #runner: MachineRunner<PeerExchangeInput, PeerExchangeEffect>
  /** Resolves when the last outstanding answer or verification has come in. */
  #settled = Promise.withResolvers<void>()

  private constructor(
    host: FeatureHost,
    ownAnnouncement: () => Verified<SignedRecord> | undefined,
  ) {
    const { self, signal } = host
    this.#host = host
    this.#machine = new PeerExchangeMachine({
      self: self.id,
      random: Math.random,
      toWallClockMs: host.edge.clock.dateMs,
      ownAnnouncement,
      ownEdges: () => ownEdges(host),
      parseEdgeUrl: (text) => normalizeReferredUrl(host, text),
    })

    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    signal.addEventListener('abort', () => this.#runner.stop(), { once: true })

    if (signal.aborted) {
      this.#runner.stop()
    }
  }

  /**
   * Starts peer exchange, and resolves once the referred edges of earlier sessions have been
   * restored.
   */
  static async open(
    host: FeatureHost,
    ownAnnouncement: () => Verified<SignedRecord> | undefined,
  ): Promise<PeerExchange> {
    const exchange = new PeerExchange(host, ownAnnouncement)
    const edges = await readReferredEdges(host)
    exchange.#dispatch({ kind: 'edgesRestored', edges })
    host.peers.onChange(perPeer((peer, isConnected) => exchange.onPeerChanged(peer, isConnected)))

    return exchange
  }

  onPeerChanged(peer: PeerId, isConnected: boolean): void {
    if (!isConnected) {
      return this.#dispatch({ kind: 'unlinked', peer })
    }

    // Joining a large room creates many relayed links at once, and querying each of those peers
    // would be expensive. `isInCrowd` tells the machine to leave them to its periodic query.
    const linksInUse = getLinks(this.#host).all.filter(({ isUsed }) => isUsed)
    const isDirect = linksInUse.some(
      ({ endpoint, hasOrAwaitsDirect }) => endpoint.id === peer && hasOrAwaitsDirect,
    )
    const isInCrowd = linksInUse.length >= SMALL_ROOM_PEERS_MAX && !isDirect
    this.#dispatch({ kind: 'linked', peer, isInCrowd })
  }

  onMessage(peer: PeerId, bytes: Uint8Array): void {
    this.#dispatch({ kind: 'message', peer, bytes })
  }

  queryPeers(): void {
    this.#dispatch({ kind: 'queryNow' })
  }

  /**
   * Queries connected peers and the edge. Resolves to a sample of the known peers once all have
   * answered, or after a timeout. Rejects if it knows none and the edge has failed.
   */
  async findPeers(limit: number, signal: AbortSignal): Promise<readonly KnownPeer[]> {
    const edgeQuery = this.#queryEdge(signal)
    this.queryPeers()

    // Connected peers may still answer.
    await edgeQuery.catch((error) => {
      signal.throwIfAborted()
      this.#host.report.failure('requesting peers from the edge')(error)
    })

    // A peer that never answers leaves `#settled` pending, and then the deadline ends the wait.
    if (!this.#machine.isSettled) {
      const allAnswered = orAborted(this.#settled.promise, signal)
      const ignoreTimeout = () => {}
      await withDeadline(allAnswered, ANSWERS_TIMEOUT_MS, ignoreTimeout)
    }

    signal.throwIfAborted()
    const sample = this.#machine.sample(limit, nowMs())
    if (sample.length === 0) {
      await edgeQuery // Only the edge can say that there are no peers.
    }

    return sample.map(toKnownPeer).filter((peer) => peer !== undefined)
  }

  #dispatch(input: PeerExchangeInput): void {
    this.#runner.dispatch(input)

    if (!this.#machine.isSettled) {
      return
    }

    // Wake the calls that are waiting. Later calls wait for the next round of requests.
    this.#settled.resolve()
    this.#settled = Promise.withResolvers()
  }

  /** Adds the peers that the edge suggests. */
  async #queryEdge(signal: AbortSignal): Promise<void> {
    const { edge } = this.#host
    const response = await edge.fetch('v1/bootstrap?peers=1', {
      isBackground: true,
      signal,
      timeoutSignal: AbortSignal.timeout(ANSWERS_TIMEOUT_MS),
    })
    if (!response.ok) {
      throw responseError(edge.url, response.status, await response.text())
    }

    const { peers } = (await response.json().catch((cause) => {
      throw new WaypostError('edge-unreachable', 'the edge gave no usable answer', { cause })
    })) as { readonly peers?: unknown }
    this.#dispatch({ kind: 'sampleReceived', records: parseSampledRecords(peers) })
  }

  #perform(effect: PeerExchangeEffect): void {
    switch (effect.kind) {
      case 'send':
        return this.#send(effect.peer as PeerId, effect.bytes)
      case 'verify':
        void this.#verify(effect.task, effect.bytes)
        return
      case 'edgesChanged':
        return offerAndSaveReferredEdges(this.#host, effect.edges)
      case 'drop':
        return this.#host.report.dropped(effect.reason)
    }
  }

  /** A lost request times out, and the next query goes to another peer, so we do not resend. */
  #send(peer: PeerId, bytes: Uint8Array): void {
    this.#host.peers.send(peer, bytes).catch((error) => {
      const hasPeerLeft = error instanceof WaypostError && error.code === 'peer-unreachable'
      if (!hasPeerLeft) {
        this.#host.report.failure('sending to a peer')(error)
      }
    })
  }

  async #verify(task: number, bytes: Uint8Array): Promise<void> {
    const onFailure = this.#host.report.failure('verifying an announcement')
    const result = await verifyAnnouncement(this.#host, bytes).catch(onFailure)

    // There is no result if the verification itself threw, which is not the sender's fault. We then
    // report `expired`, so that the machine discards the announcement without blaming anyone.
    this.#dispatch({ kind: 'verified', task, result: result ?? 'expired' })
  }
}

/**
 * Verifies an announcement. If it is malformed or forged, the machine holds that against the peer
 * that passed it on. An expired announcement has a result of its own, because an honest peer with a
 * different clock may send one.
 */
async function verifyAnnouncement(host: FeatureHost, bytes: Uint8Array): Promise<Verification> {
  const { suite } = host
  const { clock } = host.edge
  const signed = readSignedRecord(bytes)
  if (signed?.kind !== 'announcement') {
    return 'invalid'
  }

  const key = await derivePeerId(suite.hash, signed.publicKey)
  const record = await verifyRecord(suite, bytes, key, clock.dateMs())
  if (record === 'expired') {
    return 'expired'
  }

  if (isDhtRefusal(record) || record.kind !== 'announcement') {
    return 'invalid'
  }

  const announcement = tryDecodeAnnouncement(signed.value)
  if (announcement === undefined) {
    return 'invalid'
  }

  const { peer, sequence, digest } = record
  const { region } = announcement
  return {
    peer: peerIdText(peer),
    region,
    sequence,
    digest,
    expiresAtMs: recordExpiryMs(record),
    bytes: bytes.slice(),
  }
}

/** Extracts the announcements from the edge's sample of peers, and skips malformed entries. */
function parseSampledRecords(peers: unknown): Uint8Array[] {
  if (!Array.isArray(peers)) {
    return []
  }

  return peers.slice(0, BOOTSTRAP_PEERS_MAX).flatMap((peer) => {
    const { record } = (peer ?? {}) as { readonly record?: unknown }
    const bytes = typeof record === 'string' ? fromBase64url(record) : undefined
    return bytes === undefined ? [] : [bytes]
  })
}

/** Returns undefined if the announcement is malformed. */
function toKnownPeer({ peer, bytes, sequence, expiresAtMs }: AnnouncedPeer): KnownPeer | undefined {
  const record = readSignedRecord(bytes)
  const announcement = record && tryDecodeAnnouncement(record.value)
  if (announcement === undefined) {
    return undefined
  }

  const { addresses, capabilities, rooms, mailbox, region, edges = [] } = announcement
  const about = { addresses, capabilities, rooms, mailbox, region, edges }
  return { peer: peer as PeerId, ...about, sequence, expiresAt: expiresAtMs }
}
