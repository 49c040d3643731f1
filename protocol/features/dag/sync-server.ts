// Answers the `sync` requests with which the members of a DAG ask each other for the signed changes
// (*vertices*) that they lack, and limits how much each member may request. machine.ts sends the
// answers. A *batch* is the set of vertices that one decision makes final, and a *checkpoint* is
// the state after a batch. The pool holds the vertices that are not final yet.

import { KeyedRateLimiter } from '../../core/base/token-bucket.ts'
import { MEMBERS_MAX } from '../agreement/limits.ts'
import type { Batch } from './batch.ts'
import type { Checkpoint, Message } from './crypto/wire.ts'
import { answerBytesPerSecond, type Roles } from './limits.ts'
import { outcomeBytes } from './outcomes.ts'
import type { Pool } from './pool.ts'
import type { Peer } from './requests.ts'

/**
 * How many requests of one member we answer. One that does not vote requests every batch, and a
 * busy DAG decides up to seven a second. The burst pays for our whole history.
 */
const SYNC_RATE = { perSecond: 10, burst: 160 }

export type SyncRequest = Extract<Message, { kind: 'sync' }>
/** The message to send, unless we have nothing that the peer lacks. */
type Answer = Exclude<Message, SyncRequest> | { readonly kind: 'nothing' }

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
    request: SyncRequest,
    checkpoint: Checkpoint,
    nowMs: number,
  ): Answer | { readonly kind: 'rate-limited' } {
    if (!this.#limiter.take(peer.id, SYNC_RATE, 1, nowMs).ok) {
      return { kind: 'rate-limited' }
    }

    // A tiny request can have a large answer, so we also charge the time that sending it takes.
    const answer = this.#buildAnswer(peer, request, checkpoint)
    const sendingSeconds = answerBytes(answer) / answerBytesPerSecond(peer.id, this.#roles)
    const costInRequests = sendingSeconds * SYNC_RATE.perSecond
    this.#limiter.overdraw(peer.id, SYNC_RATE, costInRequests, nowMs)

    return answer
  }

  /**
   * Returns the vertices that the peer lacks, either of the requested batch or else of the pool. A
   * peer that is behind gets our checkpoint if we no longer have the batch.
   */
  #buildAnswer(peer: Peer, request: SyncRequest, checkpoint: Checkpoint): Answer {
    const { reason, digest, have, checkpointNumber: peerCheckpointNumber } = request
    const batch = this.#findBatch(digest)
    const isOursNewer = checkpoint.number > peerCheckpointNumber

    if (reason === 'inquiry') {
      return batch !== undefined || isOursNewer
        ? { kind: 'available', checkpointNumber: peerCheckpointNumber }
        : { kind: 'nothing' }
    }

    const wantsDecidedBatch = reason === 'behind'
    if (wantsDecidedBatch && batch === undefined) {
      return isOursNewer ? { kind: 'checkpoint', checkpoint } : { kind: 'nothing' }
    }

    // Without a batch to send, we offer what we would propose from the pool. Only a member who
    // votes needs that. If the peer is ahead of us, those vertices may be final already.
    const isValidator = this.#roles.validators().includes(peer.id)
    const isPeerAhead = peerCheckpointNumber > checkpoint.number
    const needsPool = isValidator && !isPeerAhead
    const offered = batch?.vertices ?? (needsPool ? this.#pool.nextBatch() : [])

    const knownToPeer = new Set(have)
    const vertices = offered.filter(({ id }) => !knownToPeer.has(id))

    return vertices.length > 0 ? { kind: 'vertices', vertices } : { kind: 'nothing' }
  }
}

function answerBytes(answer: Answer): number {
  switch (answer.kind) {
    case 'checkpoint':
      return answer.checkpoint.authors.reduce(
        (sum, author) => sum + outcomeBytes(author),
        answer.checkpoint.data.length,
      )
    case 'vertices':
      return answer.vertices.reduce((sum, { bytes }) => sum + bytes.length, 0)
    case 'available':
    case 'nothing':
      return 0
  }
}
