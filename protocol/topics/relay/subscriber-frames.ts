// Handles the frames that subscribers send to a topic's relay object: their messages, the
// *certificates* with which those are verified, and their requests for certificates, groups and
// replays.
//
// A new message is only passed on for verification. The relay machine (machine.ts) distributes it
// once its host, the Durable Object, has checked the signature.

import type { TopicFrame } from '../frames.ts'
import { groupCount } from '../groups.ts'
import { CERTIFICATE_BYTES, type Certificate } from '../message.ts'
import type { Admission } from './admission.ts'
import type { CertificateCache } from './certificate-cache.ts'
import type { ReplayLog } from './replay-log.ts'
import type { SavedLog } from './saved-log.ts'
import type { Subscribers } from './subscribers.ts'
import type { Tree } from './tree.ts'
import type { RelayEffect, RelayInput, Subscriber } from './types.ts'

type FrameInput<Socket> = Extract<RelayInput<Socket>, { kind: 'frame' }>

interface Ports<Socket> {
  readonly tree: Tree
  readonly subscribers: Subscribers<Socket>
  readonly admission: Admission
  readonly certificates: CertificateCache
  readonly log: ReplayLog
  readonly savedLog: SavedLog<Socket>
  readonly emit: (effect: RelayEffect<Socket>) => void
}

export class SubscriberFrames<Socket> {
  readonly #tree: Tree
  readonly #subscribers: Subscribers<Socket>
  readonly #admission: Admission
  readonly #certificates: CertificateCache
  readonly #log: ReplayLog
  readonly #savedLog: SavedLog<Socket>
  readonly #emit: (effect: RelayEffect<Socket>) => void

  constructor(ports: Ports<Socket>) {
    this.#tree = ports.tree
    this.#subscribers = ports.subscribers
    this.#admission = ports.admission
    this.#certificates = ports.certificates
    this.#log = ports.log
    this.#savedLog = ports.savedLog
    this.#emit = ports.emit
  }

  /** Charges a subscriber's frame to the socket's rate limit, and handles it. */
  onFrame({ socket, frame, maySend }: FrameInput<Socket>, nowMs: number): void {
    const subscriber = this.#subscribers.all.get(socket)
    if (subscriber === undefined) {
      return
    }

    if (!this.#admission.tryChargeFrame(subscriber, frame, nowMs)) {
      return this.#subscribers.remove(socket, 'flooding')
    }

    switch (frame.kind) {
      case 'message': {
        const { message } = frame
        const decision = this.#admission.decide({ subscriber, message, maySend }, nowMs)
        if (decision.kind === 'reply') {
          return this.#subscribers.write(socket, [decision.frame])
        }

        const { certificate } = decision
        return this.#emit({ kind: 'verifyMessage', socket, certificate, message })
      }

      case 'certificate':
        return this.#onCertificate(socket, frame.certificate, { maySend })

      case 'wantCertificate': {
        const certificate = this.#certificates.get(frame.certificateId)?.certificate
        if (certificate !== undefined) {
          this.#subscribers.write(socket, [{ kind: 'certificate', certificate }])
        }
        return
      }

      case 'wantGroups':
        return this.sendGroups(socket, subscriber)

      case 'resume':
        return this.#replay(socket, frame.sinceMs, nowMs)

      case 'sweep':
        return // The host looks for silent sockets before it dispatches any frame.

      default:
        return this.#subscribers.remove(socket, 'unexpected')
    }
  }

  #onCertificate(
    socket: Socket,
    certificate: Certificate,
    { maySend }: { maySend: boolean },
  ): void {
    // A read-only subscriber may submit a neighbour's certificate, but not its own.
    const isOwn = certificate.peer === this.#subscribers.all.get(socket)?.peer
    if (isOwn && !maySend) {
      return
    }

    if (this.#certificates.isVerified(certificate)) {
      this.acceptCertificate(socket, certificate)
    } else {
      this.#emit({ kind: 'verifyCertificate', socket, certificate })
    }
  }

  /**
   * Caches a verified certificate. If it is the subscriber's own, it is also saved on the socket.
   */
  acceptCertificate(socket: Socket, certificate: Certificate): void {
    this.#certificates.replace(certificate)

    const subscriber = this.#subscribers.all.get(socket)
    if (subscriber?.peer !== certificate.peer) {
      return
    }

    subscriber.certificate = certificate
    this.#savedLog.saveSubscriber(socket, subscriber)

    // An edge that requires tokens *endorses* a certificate by signing it, which makes the
    // certificate longer. We send it back, so that the publisher can present it to other peers that
    // request it.
    const isEndorsed = certificate.bytes.length > CERTIFICATE_BYTES
    if (isEndorsed) {
      this.#subscribers.write(socket, [{ kind: 'certificate', certificate }])
    }
  }

  /** Asks the host to tell a subscriber in which groups it meets other subscribers. */
  sendGroups(socket: Socket, { peer }: Subscriber): void {
    this.#emit({ kind: 'sendGroups', socket, peer, count: groupCount(this.#tree.topicSize) })
  }

  /**
   * Sends a subscriber what it has missed since `sinceMs`, followed by `missed` if the log has
   * gaps.
   */
  #replay(socket: Socket, sinceMs: number, nowMs: number): void {
    const frames = this.#log
      .since(sinceMs, nowMs)
      .map((message): TopicFrame => ({ kind: 'message', message }))

    if (!this.#log.covers(sinceMs, nowMs)) {
      frames.push({ kind: 'missed' })
    }

    this.#subscribers.write(socket, [...frames, { kind: 'replayed' }])
  }
}
