// Tracks the messages and certificates that our neighbours have announced, and that we still lack.
// It requests each from one neighbour at a time, and reports which neighbours deliver what they
// announced. An `id` here is that of either a message or a certificate, in hex.

import { NEVER } from '../../../core/base/units.ts'
import { idFrames } from '../frames.ts'
import { CERTIFICATE_ID_LENGTH } from '../message.ts'
import type { GossipSettings } from './limits.ts'
import type { Emit } from './types.ts'

interface WantedItem {
  /**
   * Neighbours that have announced the message or certificate, and from which we have not requested
   * it yet.
   */
  readonly sources: string[]
  /** When to ask the next source. */
  requestAtMs: number
}

interface OpenRequest {
  readonly neighbour: string
  readonly deadlineMs: number
}

export class Wants {
  #wakeAtMs = NEVER
  /** How long a neighbour has to answer before we rate it badly. */
  readonly #answerTimeoutMs: number
  /** How long we wait before we also ask the next source. This is shorter, to repair a gap fast. */
  readonly #nextSourceDelayMs: number
  readonly #emit: Emit
  readonly #wanted = new Map<string, WantedItem>()
  /** The requests that have not been answered, by `requestKey`, and ordered by deadline. */
  readonly #openRequests = new Map<string, OpenRequest>()

  constructor(settings: GossipSettings, emit: Emit) {
    this.#answerTimeoutMs = settings.promiseMs
    this.#nextSourceDelayMs = settings.wantMs
    this.#emit = emit
  }

  get wakeAtMs(): number {
    return this.#wakeAtMs
  }

  /**
   * Records that a neighbour has an item. `requestAtMs` delays the request, so that the edge has
   * time to deliver the message first.
   */
  recordAnnouncement(id: string, source: string, requestAtMs: number): void {
    const wanted = this.#wanted.get(id) ?? { sources: [], requestAtMs }
    this.#wanted.set(id, wanted)

    if (!wanted.sources.includes(source)) {
      wanted.sources.push(source)
    }

    this.#wakeAtMs = Math.min(this.#wakeAtMs, wanted.requestAtMs)
  }

  /**
   * Asks a neighbour for messages and certificates. Missing the deadline counts against its score.
   */
  request(neighbour: string, ids: readonly string[], nowMs: number): void {
    const deadlineMs = nowMs + this.#answerTimeoutMs
    for (const id of ids) {
      const key = requestKey(id, neighbour)
      if (!this.#openRequests.has(key)) {
        this.#openRequests.set(key, { neighbour, deadlineMs })
      }
    }

    this.#wakeAtMs = Math.min(this.#wakeAtMs, deadlineMs)

    const certificateIds = ids.filter(isCertificateId)
    const messageIds = ids.filter((id) => !isCertificateId(id))
    const certificates = certificateIds.map(
      (certificateId) => ({ kind: 'wantCertificate', certificateId }) as const,
    )
    const messages = idFrames('want', messageIds)
    this.#emit({ kind: 'send', to: neighbour, frames: [...certificates, ...messages] })
  }

  /**
   * Records that a neighbour has sent a message or certificate. Returns true if we had requested it
   * from that neighbour.
   */
  closeRequest(id: string, neighbour: string): boolean {
    const wasOpen = this.#openRequests.delete(requestKey(id, neighbour))
    if (!wasOpen) {
      return false
    }

    this.#emit({ kind: 'rateNeighbour', neighbour, conduct: 'delivered' })
    return true
  }

  /** Stops looking for an item, because a verified copy has arrived. */
  markFound(id: string): void {
    this.#wanted.delete(id)
  }

  wake(nowMs: number): void {
    if (nowMs < this.#wakeAtMs) {
      return
    }

    this.#wakeAtMs = NEVER
    this.#requestDue(nowMs)
    this.#reportOverdue(nowMs)
  }

  /** Requests each id that is due from its next source, and gives up on those that have none. */
  #requestDue(nowMs: number): void {
    const requests = new Map<string, string[]>()
    for (const [id, wanted] of this.#wanted) {
      if (wanted.requestAtMs <= nowMs) {
        const source = wanted.sources.shift()
        if (source === undefined) {
          this.#wanted.delete(id)
          continue
        }

        const ids = requests.get(source) ?? []
        ids.push(id)
        requests.set(source, ids)
        wanted.requestAtMs = nowMs + this.#nextSourceDelayMs
      }

      this.#wakeAtMs = Math.min(this.#wakeAtMs, wanted.requestAtMs)
    }

    for (const [neighbour, ids] of requests) {
      this.request(neighbour, ids, nowMs)
    }
  }

  /** Reports the neighbours that have let a request expire. */
  #reportOverdue(nowMs: number): void {
    for (const [key, { neighbour, deadlineMs }] of this.#openRequests) {
      if (deadlineMs > nowMs) {
        this.#wakeAtMs = Math.min(this.#wakeAtMs, deadlineMs)
        break
      }

      this.#openRequests.delete(key)
      this.#emit({ kind: 'rateNeighbour', neighbour, conduct: 'undelivered' })
    }
  }
}

function requestKey(id: string, neighbour: string): string {
  return `${id} ${neighbour}`
}

/** The id of a certificate is shorter than that of a message. */
function isCertificateId(id: string): boolean {
  return id.length === CERTIFICATE_ID_LENGTH
}
