// Asks other peers in the room to store a copy (a *replica*) of a vector that `compute.save` has
// saved, a *checkpoint*, so that it stays available after we leave. We send them `replicate` with
// the hash of its content (its CID). Each downloads it (checkpoints.ts), and answers `replicated`.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import type { Frame } from '../../../protocol/features/compute/frames.ts'
import type { Peers } from './peers.ts'

/** How many other peers hold a checkpoint when `save` resolves. */
const CHECKPOINT_REPLICAS = 3
/** How long a peer has to fetch a checkpoint before we request a replica from the next peer. */
export const REPLICATION_TIMEOUT_MS = 60_000

interface ReplicationRequest {
  readonly connectionId: string
  readonly cid: string
  resolve(isStored: boolean): void
}

export class Replicator {
  readonly #peers: Peers
  /** The requests that have not been answered yet. */
  readonly #requests = new Set<ReplicationRequest>()

  constructor(peers: Peers) {
    this.#peers = peers

    peers.onFrame((connectionId, frame) => {
      if (frame.kind === 'replicated') {
        this.#receiveAnswer(connectionId, frame)
      }
    })

    // A peer that leaves will not answer.
    peers.onChange((connectionId, isPresent) => {
      for (const request of this.#requests) {
        if (request.connectionId === connectionId && !isPresent) {
          request.resolve(false)
        }
      }
    })
  }

  /**
   * Has other peers store the checkpoint. If the room has too few peers, fewer replicas are enough.
   * So this rejects only if we got too few replicas, and a peer that failed us is still present.
   */
  async replicate(cid: string, signal: AbortSignal): Promise<void> {
    const untried = this.#peers.list.map(({ connectionId }) => connectionId)
    const failed: string[] = []
    let storedCount = 0

    // The replicas are made in parallel. Each tries one peer after another, until one has stored
    // it.
    const makeReplica = async () => {
      for (let next = untried.shift(); next !== undefined; next = untried.shift()) {
        if (await this.#requestReplica(next, cid, signal)) {
          storedCount++
          return
        }

        failed.push(next)
      }
    }

    await Promise.all(Array.from({ length: CHECKPOINT_REPLICAS }, makeReplica))

    const isPresent = (connectionId: string) => this.#peers.findPeer(connectionId) !== undefined
    if (storedCount < CHECKPOINT_REPLICAS && failed.some(isPresent)) {
      throw new WaypostError('declined', `save: too few peers stored the checkpoint ${cid}`, {
        hint: 'The checkpoint is stored on this device. Save it again to make more copies.',
      })
    }
  }

  /** Resolves to false if the peer refuses, leaves, or takes too long. */
  async #requestReplica(connectionId: string, cid: string, signal: AbortSignal): Promise<boolean> {
    signal.throwIfAborted()

    if (this.#peers.findPeer(connectionId) === undefined) {
      return false
    }

    const { promise, resolve } = Promise.withResolvers<boolean>()
    const request = { connectionId, cid, resolve }
    signal.addEventListener('abort', () => resolve(false))
    this.#requests.add(request)
    this.#peers.send(connectionId, { kind: 'replicate', cid })

    const isStored = await withDeadline(promise, REPLICATION_TIMEOUT_MS, () => false)
    this.#requests.delete(request)
    return isStored
  }

  #receiveAnswer(connectionId: string, { cid, isStored }: Frame<'replicated'>): void {
    for (const request of this.#requests) {
      if (request.connectionId === connectionId && request.cid === cid) {
        request.resolve(isStored)
      }
    }
  }
}
