// Implements `compute.save` and `compute.load`. A *checkpoint* is a saved vector, which is stored
// in the DHT and identified by the hash of its content (its CID).
//
// The DHT stores small content at the edge, but larger content only on this device. To keep a large
// checkpoint available after we leave, `save` sends `replicate` frames to other peers in the room.
// Each of them downloads a *replica*, stores it (checkpoint-store.ts), and answers `replicated`.

import {
  decodeValues,
  encodeValues,
  UNCOMPRESSED,
} from '../../protocol/compute/averaging/compression.ts'
import type { Vector } from '../../protocol/compute/averaging/types.ts'
import type { Frame } from '../../protocol/compute/frames.ts'
import { equalBytes, utf8, Writer } from '../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue, withDeadline } from '../../protocol/core/base/promises.ts'
import { MIB } from '../../protocol/core/base/units.ts'
import { DHT_VALUE_BYTES_MAX } from '../../protocol/dht/limits.ts'
import {
  type CallOptions,
  checkOptions,
  type FeatureHost,
  type Transfer,
  within,
} from '../core/index.ts'
import { type DhtCalls, requireDht } from '../dht/index.ts'
import { readVector } from './calls.ts'
import { CheckpointStore } from './checkpoint-store.ts'
import type { Peers } from './peers.ts'

/** How many other peers hold a checkpoint when `save` resolves. */
const CHECKPOINT_REPLICAS = 3
/**
 * Maximum size of a checkpoint, which is four million values. Three such checkpoints fit on one
 * device. A larger one fails with `too-large`.
 */
const CHECKPOINT_BYTES_MAX = 16 * MIB
/** How long a peer has to fetch a checkpoint before we request a replica from the next peer. */
const REPLICATION_TIMEOUT_MS = 60_000
/** Maximum number of checkpoints that we queue for download from one peer. */
const QUEUED_DOWNLOADS_MAX = 8

/**
 * Every checkpoint begins with these bytes, so that a peer cannot trick us into storing, and later
 * deleting, other DHT content.
 */
const MAGIC = utf8('waypost/float32\n')

interface ReplicationRequest {
  readonly peer: string
  readonly cid: string
  resolve(isStored: boolean): void
}

export class Checkpoints {
  readonly #host: FeatureHost
  readonly #peers: Peers
  readonly #dht: DhtCalls
  readonly #store: CheckpointStore
  /** Replication requests whose answers `save` is waiting for. */
  readonly #requests = new Set<ReplicationRequest>()
  /** Each peer's queue of replica downloads. The downloads in a queue run one at a time. */
  readonly #downloads = new Map<string, SerialQueue>()

  constructor(host: FeatureHost, peers: Peers) {
    this.#host = host
    this.#peers = peers
    this.#dht = requireDht(host.waypost)
    this.#store = new CheckpointStore(host.storage, this.#dht)

    peers.onFrame((from, frame) => {
      if (frame.kind === 'replicate') {
        this.#storeReplicaFor(from, frame.cid)
      } else if (frame.kind === 'replicated') {
        this.#receiveAnswer(from, frame)
      }
    })

    // A peer that leaves will not answer.
    peers.onChange((name, isPresent) => {
      for (const { peer, resolve } of this.#requests) {
        if (peer === name && !isPresent) {
          resolve(false)
        }
      }
    })

    this.#store.resumeServing().catch(host.report.failure('serving stored checkpoints'))
  }

  async save(values: unknown, options: CallOptions = {}): Promise<string> {
    checkOptions('save', options, ['timeoutMs', 'signal'])
    const data = encodeValues(readVector('save', values, CHECKPOINT_BYTES_MAX), UNCOMPRESSED)
    const bytes = new Writer(MAGIC.length + data.length).bytes(MAGIC).bytes(data).done()

    return this.#withLimits('save', options, async (limits) => {
      // Small content is stored at the edge, so it needs no replicas on peers.
      if (bytes.length <= DHT_VALUE_BYTES_MAX) {
        return this.#dht.put(bytes, limits)
      }

      const cid = await this.#store.add(bytes, this.#host.self.id, limits)
      await this.#replicateToPeers(cid, limits.signal)

      return cid
    })
  }

  async load(cid: string, options: Transfer = {}): Promise<Vector> {
    checkOptions('load', options, ['onProgress', 'timeoutMs', 'signal'])

    if (typeof cid !== 'string' || !/^b[a-z2-7]{58}$/.test(cid)) {
      throw new TypeError('load: the first argument must be a CID that save() returned')
    }

    return this.#withLimits('load', options, async (limits) => {
      const bytes = await this.#fetch(cid, limits, options.onProgress)
      const data = bytes.subarray(MAGIC.length)
      const valueCount = data.length / Float32Array.BYTES_PER_ELEMENT

      return decodeValues(data, valueCount, UNCOMPRESSED) as Vector
    })
  }

  /**
   * Runs `work` until the caller aborts, the timeout passes or compute closes. There is no default
   * timeout, because each step has its own: a DHT transfer times out when it stalls, and a peer has
   * `REPLICATION_TIMEOUT_MS` to make its replica.
   */
  #withLimits<Result>(
    what: string,
    { timeoutMs, signal }: CallOptions,
    work: (limits: CallOptions & { readonly signal: AbortSignal }) => Promise<Result>,
  ): Promise<Result> {
    const limits = { timeoutMs: timeoutMs ?? Infinity, signal, closed: this.#peers.closed }
    return within(what, limits, (workSignal) =>
      work(timeoutMs === undefined ? { signal: workSignal } : { signal: workSignal, timeoutMs }),
    )
  }

  /** Downloads a checkpoint, and gives up as soon as the content turns out to be too large. */
  async #fetch(
    cid: string,
    limits: CallOptions,
    onProgress?: Transfer['onProgress'],
  ): Promise<Uint8Array> {
    const notACheckpoint = () =>
      new RangeError(`load: ${cid} is not a checkpoint; use a CID that save() returned`)
    const tooLarge = new AbortController()
    const signals = limits.signal ? [limits.signal, tooLarge.signal] : [tooLarge.signal]

    try {
      const bytes = await this.#dht.get(cid, {
        ...limits,
        signal: AbortSignal.any(signals),
        onProgress: (fraction, { total = 0 }) => {
          if (total > MAGIC.length + CHECKPOINT_BYTES_MAX) {
            tooLarge.abort()
          } else if (total > 0) {
            onProgress?.(fraction)
          }
        },
      })

      const hasWholeValues = bytes.length % Float32Array.BYTES_PER_ELEMENT === 0
      if (!hasWholeValues || !equalBytes(bytes.subarray(0, MAGIC.length), MAGIC)) {
        throw notACheckpoint()
      }

      return bytes
    } catch (cause) {
      if (tooLarge.signal.aborted) {
        throw notACheckpoint()
      }

      if ((cause as WaypostError).code !== 'peer-unreachable') {
        throw cause
      }

      const hint = 'Try again when one of them is online.'
      throw new WaypostError('not-found', `load: all peers that hold ${cid} are offline`, {
        cause,
        hint,
      })
    }
  }

  /**
   * Has other peers store the checkpoint. If the room has too few peers, fewer replicas are enough.
   * So this rejects only if we got too few replicas, and a peer that failed us is still present.
   */
  async #replicateToPeers(cid: string, signal: AbortSignal): Promise<void> {
    const candidates = this.#peers.list.map(({ connectionId }) => connectionId)
    const failed: string[] = []

    // The replicas are made in parallel. Each takes the next peer from the shared list, until a
    // peer has stored the checkpoint or the list is empty.
    const makeReplica = async () => {
      for (let peer = candidates.shift(); peer !== undefined; peer = candidates.shift()) {
        if (await this.#requestReplica(peer, cid, signal)) {
          return 'stored'
        }

        failed.push(peer)
      }

      return 'no-peer-left'
    }

    const outcomes = await Promise.all(Array.from({ length: CHECKPOINT_REPLICAS }, makeReplica))
    const isPresent = (peer: string) => this.#peers.findPeer(peer) !== undefined

    if (outcomes.includes('no-peer-left') && failed.some(isPresent)) {
      throw new WaypostError('declined', `save: too few peers stored the checkpoint ${cid}`, {
        hint: 'The checkpoint is stored on this device. Save it again to make more copies.',
      })
    }
  }

  /** Resolves to false if the peer refuses, leaves, or takes too long. */
  async #requestReplica(peer: string, cid: string, signal: AbortSignal): Promise<boolean> {
    signal.throwIfAborted()

    if (this.#peers.findPeer(peer) === undefined) {
      return false
    }

    const { promise, resolve } = Promise.withResolvers<boolean>()
    const request = { peer, cid, resolve }
    signal.addEventListener('abort', () => resolve(false))
    this.#requests.add(request)
    this.#peers.send(peer, { kind: 'replicate', cid })

    const isStored = await withDeadline(promise, REPLICATION_TIMEOUT_MS, () => false)
    this.#requests.delete(request)
    return isStored
  }

  #receiveAnswer(from: string, { cid, isStored }: Frame<'replicated'>): void {
    for (const request of this.#requests) {
      if (request.peer === from && request.cid === cid) {
        request.resolve(isStored)
      }
    }
  }

  /** Downloads and stores a peer's checkpoint, and tells the peer whether that succeeded. */
  #storeReplicaFor(peer: string, cid: string): void {
    const answer = (isStored: boolean) =>
      this.#peers.send(peer, { kind: 'replicated', cid, isStored })

    const owner = this.#peers.findPeer(peer)?.id
    const downloads = this.#downloads.get(peer) ?? new SerialQueue()
    if (owner === undefined || downloads.size >= QUEUED_DOWNLOADS_MAX) {
      return answer(false)
    }

    const store = async (limits: CallOptions) => {
      const bytes = await this.#fetch(cid, limits)
      return this.#store.add(bytes, owner, limits)
    }

    this.#downloads.set(peer, downloads)
    void downloads
      .run(() => this.#withLimits('replicate', { timeoutMs: REPLICATION_TIMEOUT_MS }, store))
      .then(
        () => answer(true),
        (error) => {
          this.#host.report.failure("storing a peer's checkpoint")(error)
          answer(false)
        },
      )
      .then(() => {
        if (downloads.size === 0) {
          this.#downloads.delete(peer)
        }
      })
  }
}
