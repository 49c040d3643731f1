// A topic's message can refer to two other messages by their ids. The gossip machine (machine.ts)
// passes each verified message to this class, which uses those ids to detect gaps and duplicates.
//
// The *predecessor* is its publisher's previous reliable message. If we have not seen that one,
// there is a gap. The *original* id is present if the publisher had to sign the message again with
// a new timestamp (to *redate* it), which changed its id. We may have delivered it under the old
// one.
//
// An id contains the message's timestamp, and the id of its publisher's certificate.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import {
  type Certificate,
  extractCertificateId,
  readOriginalId,
  readPreviousId,
  type TopicMessage,
} from '../message.ts'
import type { Certificates } from './certificates.ts'
import type { Continuity } from './continuity.ts'
import type { TopicClock } from './edge-clock.ts'
import type { MessageStore } from './store.ts'

/** How many of the messages that were redated are remembered by their original id. */
const REDATED_IDS_MAX = 4_096

interface Ports {
  readonly clock: TopicClock
  readonly store: MessageStore
  readonly certificates: Certificates
  /** Tracks the gaps, and reports a loss to the application if one is not filled in time. */
  readonly continuity: Continuity
}

export class References {
  readonly #ports: Ports
  /**
   * The original ids of redated messages, each prefixed with the publisher's peer id. Without that
   * prefix, a publisher could suppress somebody else's message by naming it as its own original.
   */
  readonly #redatedIds = new BoundedMap<string, true>(REDATED_IDS_MAX)

  constructor(ports: Ports) {
    this.#ports = ports
  }

  /** Records a message with a new id. It is a duplicate if we may have had it under another id. */
  recordAndClassify(
    { peer }: Certificate,
    message: TopicMessage,
    nowMs: number,
  ): 'new' | 'duplicate' {
    const originalId = readOriginalId(message)

    // A redated copy came first. This is either the original, or yet another copy.
    if (this.#redatedIds.has(`${peer} ${originalId ?? message.id}`)) {
      return 'duplicate'
    }

    return originalId === undefined ? 'new' : this.#recordRedated(peer, originalId, nowMs)
  }

  #recordRedated(peer: string, originalId: string, nowMs: number): 'new' | 'duplicate' {
    const { store, certificates, continuity } = this.#ports
    this.#redatedIds.set(`${peer} ${originalId}`, true)

    // This copy fills the gap that the original left, provided that both have the same publisher.
    const originalPublisher = certificates.get(extractCertificateId(originalId))?.peer
    if (originalPublisher === peer) {
      continuity.markFound(originalId)
    }

    if (!store.mayHaveSeen(originalId)) {
      return 'new'
    }

    // If the original is too old for us to know whether we delivered it, we drop the copy so as not
    // to deliver twice. The message may then be lost, which we must report.
    if (!store.hasSeen(originalId)) {
      continuity.scheduleLossReport(nowMs)
    }

    return 'duplicate'
  }

  /** Starts to wait for the predecessor, unless we have seen it or a redated copy of it. */
  expectUnseenPredecessor({ peer }: Certificate, message: TopicMessage, nowMs: number): void {
    const { clock, store, continuity } = this.#ports
    const id = readPreviousId(message)

    if (id !== undefined && !store.mayHaveSeen(id) && !this.#redatedIds.has(`${peer} ${id}`)) {
      continuity.expectPredecessor(id, clock.sentAtMs(id, nowMs), nowMs)
    }
  }
}
