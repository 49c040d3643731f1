// Implements `compute.save` and `compute.load`. A *checkpoint* is a saved vector, which is stored
// in the DHT and identified by the hash of its content (its CID).
//
// The DHT stores small content at the edge, but larger content only on this device. To keep a large
// checkpoint available after we leave, `save` asks other peers in the room to store a *replica*
// (replicator.ts). When a peer asks us in turn, we download its checkpoint and store it too.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { equalBytes, utf8, Writer } from '../../../protocol/core/base/formats/bytes.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import { DHT_VALUE_BYTES_MAX } from '../../../protocol/dht/limits.ts'
import {
  decodeValues,
  viewAsBytes,
} from '../../../protocol/features/compute/averaging/compression.ts'
import type { Vector } from '../../../protocol/features/compute/averaging/types.ts'
import { type DhtCalls, requireDht } from '../../dht/index.ts'
import {
  type CallOptions,
  checkOptions,
  type FeatureHost,
  type Transfer,
  within,
} from '../../host/index.ts'
import { describeInvalidValue, readVector } from './calls.ts'
import { CheckpointStore } from './checkpoint-store.ts'
import type { Peers } from './peers.ts'
import { REPLICATION_TIMEOUT_MS, Replicator } from './replicator.ts'

/**
 * Maximum size of a checkpoint, which is four million values. Three such checkpoints fit on one
 * device. Saving a larger one fails with `too-large`.
 */
const CHECKPOINT_BYTES_MAX = 16 * MIB
/** Maximum number of checkpoints that we queue for download from one peer. */
const QUEUED_DOWNLOADS_MAX = 8

/**
 * Every checkpoint begins with these bytes, so that a peer cannot trick us into storing, and later
 * deleting, other DHT content.
 */
const MAGIC = utf8('waypost/float32\n')

type DhtOptions = CallOptions & { readonly signal: AbortSignal }

export class Checkpoints {
  readonly #host: FeatureHost
  readonly #peers: Peers
  readonly #dht: DhtCalls
  readonly #store: CheckpointStore
  readonly #replicator: Replicator
  /** Each peer's queue of replica downloads. The downloads in a queue run one at a time. */
  readonly #downloads = new Map<string, SerialQueue>()

  constructor(host: FeatureHost, peers: Peers) {
    this.#host = host
    this.#peers = peers
    this.#dht = requireDht(host.waypost)
    this.#store = new CheckpointStore(host.storage, this.#dht, host.suite.hash)
    this.#replicator = new Replicator(peers)

    peers.onFrame((connectionId, frame) => {
      if (frame.kind === 'replicate') {
        void this.#storeReplicaFor(connectionId, frame.cid)
      }
    })

    this.#store.resumeServing().catch(host.report.failure('serving stored checkpoints'))
  }

  async save(values: unknown, options: CallOptions = {}): Promise<string> {
    checkOptions('save', options, ['timeoutMs', 'signal'])
    const vector = readVector('save', values, CHECKPOINT_BYTES_MAX)
    const problem = describeInvalidValue(vector)
    if (problem !== undefined) {
      throw new RangeError(`save: ${problem}`)
    }

    const data = viewAsBytes(vector)
    const bytes = new Writer(MAGIC.length + data.length).bytes(MAGIC).bytes(data).done()

    return this.#withLimits('save', options, async (dhtOptions) => {
      // Small content is stored at the edge, so it needs no replicas on peers.
      if (bytes.length <= DHT_VALUE_BYTES_MAX) {
        return this.#dht.put(bytes, dhtOptions)
      }

      const cid = await this.#store.add(bytes, this.#host.self.id, dhtOptions)
      await this.#replicator.replicate(cid, dhtOptions.signal)

      return cid
    })
  }

  async load(cid: string, options: Transfer = {}): Promise<Vector> {
    checkOptions('load', options, ['onProgress', 'timeoutMs', 'signal'])

    if (typeof cid !== 'string' || !/^b[a-z2-7]{58}$/.test(cid)) {
      throw new TypeError('load: the first argument must be a CID that save() returned')
    }

    return this.#withLimits('load', options, async (dhtOptions) => {
      const bytes = await this.#fetch(cid, dhtOptions, options.onProgress)
      const data = bytes.subarray(MAGIC.length)
      const valueCount = data.length / Float32Array.BYTES_PER_ELEMENT

      return decodeValues(data, valueCount, 'none') as Vector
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
    work: (dhtOptions: DhtOptions) => Promise<Result>,
  ): Promise<Result> {
    const limits = { timeoutMs: timeoutMs ?? Infinity, signal, closed: this.#peers.closeSignal }

    // The DHT needs the caller's timeout too, or it would apply its own default, which may be
    // shorter.
    const dhtTimeout = timeoutMs === undefined ? {} : { timeoutMs }
    return within(what, limits, (workSignal) => work({ ...dhtTimeout, signal: workSignal }))
  }

  /** Downloads a checkpoint. Throws if the content is anything else. */
  async #fetch(
    cid: string,
    dhtOptions: DhtOptions,
    onProgress?: (fraction: number) => void,
  ): Promise<Uint8Array> {
    const bytes = await this.#downloadUnlessTooLarge(cid, dhtOptions, onProgress)
    if (bytes === undefined || !isCheckpoint(bytes)) {
      throw new RangeError(`load: ${cid} is not a checkpoint; use a CID that save() returned`)
    }

    return bytes
  }

  /** Resolves to undefined as soon as the content turns out to be larger than any checkpoint. */
  async #downloadUnlessTooLarge(
    cid: string,
    dhtOptions: DhtOptions,
    onProgress?: (fraction: number) => void,
  ): Promise<Uint8Array | undefined> {
    const tooLarge = new AbortController()

    try {
      return await this.#dht.get(cid, {
        ...dhtOptions,
        signal: AbortSignal.any([dhtOptions.signal, tooLarge.signal]),
        onProgress: (fraction, { total = 0 }) => {
          if (total > MAGIC.length + CHECKPOINT_BYTES_MAX) {
            tooLarge.abort()
          } else if (total > 0) {
            onProgress?.(fraction)
          }
        },
      })
    } catch (cause) {
      if (tooLarge.signal.aborted) {
        return undefined
      }

      if (cause instanceof WaypostError && cause.code === 'peer-unreachable') {
        const problem = `load: all peers that hold ${cid} are offline`
        const hint = 'Try again when one of them is online.'
        throw new WaypostError('not-found', problem, { cause, hint })
      }

      throw cause
    }
  }

  /** Downloads and stores a peer's checkpoint, and tells the peer whether that succeeded. */
  async #storeReplicaFor(connectionId: string, cid: string): Promise<void> {
    const answer = (isStored: boolean) =>
      this.#peers.send(connectionId, { kind: 'replicated', cid, isStored })

    const owner = this.#peers.findPeer(connectionId)
    const downloads = this.#downloads.get(connectionId) ?? new SerialQueue()
    if (owner === undefined || downloads.size >= QUEUED_DOWNLOADS_MAX) {
      answer(false)
      return
    }

    this.#downloads.set(connectionId, downloads)

    try {
      await downloads.run(() => this.#fetchAndStore(cid, owner.id))
      answer(true)
    } catch (error) {
      this.#host.report.failure("storing a peer's checkpoint")(error)
      answer(false)
    } finally {
      if (downloads.size === 0) {
        this.#downloads.delete(connectionId)
      }
    }
  }

  #fetchAndStore(cid: string, ownerPeerId: string): Promise<string> {
    const options = { timeoutMs: REPLICATION_TIMEOUT_MS }
    return this.#withLimits('replicate', options, async (dhtOptions) => {
      const bytes = await this.#fetch(cid, dhtOptions)
      return this.#store.add(bytes, ownerPeerId, dhtOptions)
    })
  }
}

function isCheckpoint(bytes: Uint8Array): boolean {
  const hasWholeValues = bytes.length % Float32Array.BYTES_PER_ELEMENT === 0
  return hasWholeValues && equalBytes(bytes.subarray(0, MAGIC.length), MAGIC)
}
