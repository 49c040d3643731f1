// Answers the `sync` requests with which the members of a DAG ask each other for the signed changes
// (*vertices*) that they lack, and limits how much each member may request. machine.ts sends the
// answers. A *batch* is the set of vertices that one decision makes final, and a *checkpoint* is
// the state after a batch.

import { MEMBERS_MAX } from '../agreement/limits.ts'
import { KeyedRateLimiter } from '../core/base/rate-limiter.ts'
import { type Batch, totalBytes } from './batch.ts'
import type { Checkpoint, Message } from './crypto/wire.ts'
import { answerBytesPerSecond, LIFETIME_CHECKPOINTS, type Roles } from './limits.ts'
import type { Pool } from './pool.ts'
import type { Peer } from './requests.ts'

/** How many requests of one member we answer. The burst lets it replay our whole history. */
const SYNC_RATE = { perSecond: 2, burst: LIFETIME_CHECKPOINTS }

export type Sync = Extract<Message, { kind: 'sync' }>
/** The message to send, unless we have nothing that the peer lacks. */
type Answer = Exclude<Message, Sync> | { readonly kind: 'nothing' }

export class SyncServer {
  readonly #roles: Roles
  readonly #pool: Pool
  readonly #findBatch: (digest: string) => Batch | undefined
  readonly #limiter = new KeyedRateLimiter(MEMBERS_MAX)

  constructor(roles: Roles, pool: Pool, findBatch: (digest: string) => Batch | undefined) {
    this.#roles = roles
    this.#pool = pool
    this.#findBatch = findBatch
  }

  /** Charges the request to the peer, and returns the answer. `checkpoint` is our newest one. */
  answer(
    peer: Peer,
    request: Sync,
    checkpoint: Checkpoint,
    nowMs: number,
  ): Answer | { readonly kind: 'rate-limited' } {
    if (!this.#limiter.take(peer.id, SYNC_RATE, 1, nowMs).ok) {
      return { kind: 'rate-limited' }
    }

    // A tiny request can have a large answer, so we also charge the time that sending it takes.
    const answer = this.#buildAnswer(peer, request, checkpoint)
    const sendingSeconds = answerBytes(answer) / answerBytesPerSecond(peer.id, this.#roles)
    this.#limiter.overdraw(peer.id, SYNC_RATE, sendingSeconds * SYNC_RATE.perSecond, nowMs)

    return answer
  }

  /**
   * Returns the vertices that the peer lacks, either of the requested batch or else of the pool. A
   * peer that is behind gets our checkpoint if we no longer have the batch.
   */
  #buildAnswer(peer: Peer, request: Sync, checkpoint: Checkpoint): Answer {
    const batch = this.#findBatch(request.digest)
    const peerCheckpointNumber = request.number

    // The reason `behind` means that the peer asks for a batch that has already been decided.
    if (batch === undefined && request.reason === 'behind') {
      const isPeerBehind = checkpoint.number > peerCheckpointNumber
      return isPeerBehind ? { kind: 'checkpoint', checkpoint } : { kind: 'nothing' }
    }

    // Without a batch to send, we offer our pending vertices. Only a member who votes needs them,
    // and only if it is not ahead of us, in which case they may be final already.
    const wantsPending =
      this.#roles.validators().includes(peer.id) && peerCheckpointNumber <= checkpoint.number
    const offered = batch?.vertices ?? (wantsPending ? this.#pool.nextBatch() : [])

    const knownToPeer = new Set(request.have)
    const vertices = offered.filter(({ id }) => !knownToPeer.has(id))

    return vertices.length > 0 ? { kind: 'vertices', vertices } : { kind: 'nothing' }
  }
}

function answerBytes(answer: Answer): number {
  switch (answer.kind) {
    case 'checkpoint':
      return answer.checkpoint.data.length
    case 'vertices':
      return totalBytes(answer.vertices)
    case 'nothing':
      return 0
  }
}
