// Handles the frames that a subscriber of a topic receives from its neighbours, the subscribers to
// which it has direct links. Neighbours announce, request and push messages, and also the
// *certificates* with which messages are verified.
//
// Messages normally arrive from the relay at the edge, and neighbours only announce their ids. A
// subscriber whose relay fails asks them for the messages' bodies instead. Its *mode* says which of
// the two it wants, and whether it forwards messages.
//
// A neighbour is not trusted. The work that its frames cause is charged to its rate limit, and a
// new message is only passed on for verification. The gossip machine (machine.ts) delivers it.

import { equalBytes } from '../../core/base/bytes.ts'
import { idFrames, type TopicFrame } from '../frames.ts'
import { messageCost, rateFor } from '../limits.ts'
import type { Certificate, TopicMessage } from '../message.ts'
import type { Certificates } from './certificates.ts'
import type { Confirmations } from './confirmations.ts'
import type { TopicClock } from './edge-clock.ts'
import { type GossipSettings, MESH_RATE } from './limits.ts'
import type { Mode } from './mode.ts'
import type { Neighbour } from './neighbour.ts'
import type { PublisherOutbox } from './outbox.ts'
import type { MessageStore } from './store.ts'
import type { Emit } from './types.ts'
import type { Wants } from './wants.ts'

/** The cost of one announced id under `MESH_RATE`. */
const ID_COST = 0.1
/** The cost of sending our recent ids to a new neighbour. */
const CATCH_UP_COST = MESH_RATE.burst / 10

type MessageFrame = Extract<TopicFrame, { kind: 'message' | 'flood' }>
type ModeFrame = Extract<TopicFrame, { kind: 'hello' | 'mode' }>

interface Ports {
  readonly settings: GossipSettings
  readonly neighbours: ReadonlyMap<string, Neighbour>
  /** Judges the timestamp that each message's id contains. */
  readonly clock: TopicClock
  readonly mode: Mode
  /** The messages that we have seen. */
  readonly store: MessageStore
  /** The messages and certificates that neighbours have announced, and that we still lack. */
  readonly wants: Wants
  readonly certificates: Certificates
  /** Our own messages. `recordEcho` notes that a neighbour has one, and ignores other ids. */
  readonly outbox: PublisherOutbox
  readonly confirmations: Confirmations
  readonly emit: Emit
}

export class NeighbourFrames {
  readonly #ports: Ports

  constructor(ports: Ports) {
    this.#ports = ports
  }

  receive(from: string, frame: TopicFrame, nowMs: number): void {
    const neighbour = this.#ports.neighbours.get(from)
    if (neighbour === undefined) {
      return
    }

    switch (frame.kind) {
      case 'message':
      case 'flood':
        return this.#onPushedMessage(from, neighbour, frame, nowMs)

      case 'have':
        if (this.#tryCharge(neighbour, frame.ids.length * ID_COST, nowMs)) {
          this.#onAnnouncedIds(from, frame.ids, nowMs)
        }
        return

      case 'confirm':
        return this.#onConfirmRequest(from, neighbour, frame.ids, nowMs)

      case 'confirmed':
        for (const id of frame.ids) {
          this.#ports.confirmations.recordConfirmation(id, neighbour.peer)
        }
        return

      case 'want':
        return this.#sendRequested(from, neighbour, frame.ids, nowMs)

      case 'certificate':
        return this.#onCertificate(from, neighbour, frame.certificate, nowMs)

      case 'wantCertificate': {
        const certificate = this.#ports.certificates.get(frame.certificateId)
        if (certificate && this.#tryCharge(neighbour, messageCost(certificate), nowMs)) {
          this.#send(from, { kind: 'certificate', certificate })
        }

        return
      }

      case 'hello':
      case 'mode':
        return this.#onMode(from, neighbour, frame, nowMs)

      default:
        return this.#ports.emit({ kind: 'drop', reason: 'unexpected' })
    }
  }

  /** Tells a publisher which of its messages we have. The request also announces them. */
  #onConfirmRequest(
    from: string,
    neighbour: Neighbour,
    ids: readonly string[],
    nowMs: number,
  ): void {
    if (!this.#tryCharge(neighbour, ids.length * ID_COST, nowMs)) {
      return
    }

    this.#onAnnouncedIds(from, ids, nowMs)

    const confirmedIds = ids.filter((id) => this.#ports.store.mayConfirm(id))
    if (confirmedIds.length > 0) {
      this.#send(from, { kind: 'confirmed', ids: confirmedIds })
    }
  }

  #onCertificate(
    from: string,
    neighbour: Neighbour,
    certificate: Certificate,
    nowMs: number,
  ): void {
    const wasRequested = this.#ports.wants.closeRequest(certificate.id, from)
    if (!wasRequested) {
      // We have no open request for this certificate. We still take it if we need it to verify a
      // message from this neighbour, because during an outage there may be no other source.
      const isAwaited = this.#ports.certificates.isAwaited(certificate.id, from)
      if (!isAwaited || !this.#tryCharge(neighbour, messageCost(certificate), nowMs)) {
        return
      }
    }

    this.#ports.certificates.receive(from, certificate, nowMs)
  }

  /**
   * Records a neighbour's mode. It sends `hello` on a new link, which we answer with our own mode,
   * and `mode` otherwise. A new neighbour is also sent the ids of our recent messages.
   */
  #onMode(from: string, neighbour: Neighbour, frame: ModeFrame, nowMs: number): void {
    const isNew = frame.kind === 'hello' || !neighbour.hasSentMode
    neighbour.setMode({ wantsBodies: frame.wantsBodies, isForwarder: frame.isForwarder })

    if (!isNew || !this.#tryCharge(neighbour, CATCH_UP_COST, nowMs)) {
      return
    }

    const reply = frame.kind === 'hello' ? [this.#ports.mode.toFrame('mode')] : []
    const recentIds = idFrames('have', this.#ports.store.recentIds())
    this.#send(from, ...reply, ...recentIds)
  }

  /**
   * Handles a whole message from a neighbour, whether or not we requested it. It comes as a
   * `flood` if subscribers might not get it from the relay, so that we should forward it.
   */
  #onPushedMessage(
    from: string,
    neighbour: Neighbour,
    { kind, message }: MessageFrame,
    nowMs: number,
  ): void {
    const { id } = message

    // We never verify a second copy of a message, so we compare it with ours. Otherwise a neighbour
    // could answer our request with a forgery under the same id, and be rated as having delivered.
    if (this.#differsFromOurCopy(message)) {
      return
    }

    this.#ports.wants.closeRequest(id, from)

    if (!this.#tryCharge(neighbour, messageCost(message), nowMs, rateFor(MESH_RATE, message))) {
      return
    }

    if (this.#ports.store.mayHaveSeen(id)) {
      return this.#ports.outbox.recordEcho(id)
    }

    if (!this.#ports.clock.isTimely(id, nowMs)) {
      return this.#ports.emit({ kind: 'drop', reason: 'stale' })
    }

    // A message from before our subscription is not meant for us, but is nobody's fault either.
    if (!this.#ports.clock.isSinceSubscription(id, nowMs)) {
      return
    }

    const isFlooded = kind === 'flood'
    this.#ports.certificates.verifyWhenPossible({ from, message, isFlooded }, nowMs)
  }

  #differsFromOurCopy(message: TopicMessage): boolean {
    const ourCopy = this.#ports.store.getCached(message.id)
    if (ourCopy === undefined) {
      return false
    }

    const isSame = ourCopy === message || equalBytes(ourCopy.bytes, message.bytes)
    return !isSame
  }

  /**
   * Plans to request the messages that we lack. A working relay gets some time to deliver them
   * first.
   */
  #onAnnouncedIds(from: string, ids: readonly string[], nowMs: number): void {
    const { clock, mode, settings } = this.#ports
    const requestAtMs = mode.wantsBodies ? nowMs : nowMs + settings.wantMs

    for (const id of ids) {
      if (this.#ports.store.mayHaveSeen(id)) {
        this.#ports.outbox.recordEcho(id)
      } else if (clock.isTimely(id, nowMs) && clock.isSinceSubscription(id, nowMs)) {
        this.#ports.wants.recordAnnouncement(id, from, requestAtMs)
      }
    }
  }

  #sendRequested(to: string, neighbour: Neighbour, ids: readonly string[], nowMs: number): void {
    const frames: TopicFrame[] = []
    for (const id of ids) {
      const message = this.#ports.store.getCached(id)
      if (message !== undefined && this.#tryCharge(neighbour, messageCost(message), nowMs)) {
        frames.push({ kind: 'message', message })
      }
    }

    this.#send(to, ...frames)
  }

  /** Charges a neighbour's rate limit. Returns false, and counts a drop, if it is exceeded. */
  #tryCharge(neighbour: Neighbour, cost: number, nowMs: number, rate = MESH_RATE): boolean {
    const { ok } = neighbour.limiter.take(rate, cost, nowMs)
    if (!ok) {
      this.#ports.emit({ kind: 'drop', reason: 'rate-limited' })
    }

    return ok
  }

  #send(to: string, ...frames: readonly TopicFrame[]): void {
    if (frames.length > 0) {
      this.#ports.emit({ kind: 'send', to, frames })
    }
  }
}
