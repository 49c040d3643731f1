// A topic's Durable Object keeps its recent messages in memory (replay-log.ts), and loses them when
// it hibernates. This file saves the newest part of that log, and the publishers' certificates that
// are needed to verify it. They are saved in the *attachment* of one socket, which Cloudflare keeps
// while the object sleeps. Unlike a write to storage, that costs nothing.
//
// A socket's attachment is its `Subscriber` record. A subscriber that publishes keeps its own
// certificate there, so only the certificates of publishers that are not connected need to be saved
// with the log.

import type { Certificate } from '../message.ts'
import type { CertificateCache } from './certificate-cache.ts'
import type { ReplayLog } from './replay-log.ts'
import type { RelayEffect, Subscriber } from './types.ts'

/**
 * How much of the replay log survives hibernation. A socket's attachment holds 16 KiB, and the
 * certificates of the log's publishers need the rest.
 */
export const HIBERNATED_LOG_BYTES_MAX = 8 * 1_024
/**
 * Maximum combined size of the log and all certificates in one attachment. The last KiB is left for
 * the subscriber's other fields. A subscriber emits `missed` if it needs a certificate that did not
 * fit.
 */
const LOG_AND_CERTIFICATES_BYTES_MAX = 15 * 1_024
/** What the parsed fields of a certificate add to its size in an attachment. */
const CERTIFICATE_OVERHEAD_BYTES = 160

export class SavedLog<Socket> {
  /** The socket whose attachment carries the log. If it closes, another one takes over. */
  #holder: Socket | undefined
  #isOutdated = false
  readonly #log: ReplayLog
  readonly #subscribers: ReadonlyMap<Socket, Subscriber>
  readonly #certificates: CertificateCache

  constructor(
    log: ReplayLog,
    subscribers: ReadonlyMap<Socket, Subscriber>,
    certificates: CertificateCache,
  ) {
    this.#log = log
    this.#subscribers = subscribers
    this.#certificates = certificates
  }

  /** Call this after hibernation, with the socket in whose attachment the log was found. */
  restoreHolder(socket: Socket): void {
    this.#holder = socket
  }

  /** Call this when the log, or the certificates that its messages need, must be saved again. */
  markOutdated(): void {
    this.#isOutdated = true
  }

  /**
   * Call this when a socket has closed. If it held the log, or a certificate that logged messages
   * may need, these must be saved on another socket.
   */
  onAttachmentLost({ log, certificate }: Subscriber): void {
    if (log !== undefined || certificate !== undefined) {
      this.markOutdated()
    }
  }

  /**
   * Puts the log into one subscriber's record, and returns the effect that writes this record to
   * its socket. Does nothing if the saved copy is current, or we have no socket.
   */
  save(nowMs: number): RelayEffect<Socket> | undefined {
    const hasHolder = this.#holder !== undefined && this.#subscribers.has(this.#holder)
    if (hasHolder && !this.#isOutdated) {
      return undefined
    }

    const socket = hasHolder ? this.#holder : this.#subscribers.keys().next().value
    if (socket === undefined) {
      return undefined
    }

    const subscriber = this.#subscribers.get(socket) as Subscriber
    this.#copyLogInto(subscriber, nowMs)

    this.#holder = socket
    this.#isOutdated = false

    return { kind: 'saveSubscriber', socket, subscriber }
  }

  /** Fills the attachment in this order: the log, the subscriber's own certificate, and others. */
  #copyLogInto(subscriber: Subscriber, nowMs: number): void {
    const log = this.#log.snapshot(nowMs, HIBERNATED_LOG_BYTES_MAX)
    const ownCertificateBytes = savedCertificateBytes(subscriber.certificate)
    const freeBytes = LOG_AND_CERTIFICATES_BYTES_MAX - log.bytes.length - ownCertificateBytes

    subscriber.log = log
    subscriber.absentCertificates = this.#absentCertificates(freeBytes, nowMs)
  }

  /**
   * Returns the certificates of recent publishers that are not connected to this object. These
   * certificates are saved with the log, so that subscribers can still verify a replay after the
   * object has hibernated.
   */
  #absentCertificates(bytesMax: number, nowMs: number): Certificate[] {
    const certificates: Certificate[] = []
    let freeBytes = bytesMax

    for (const id of this.#absentCertificateIds(nowMs)) {
      const certificate = this.#certificates.get(id)?.certificate
      if (certificate === undefined) {
        continue
      }

      freeBytes -= savedCertificateBytes(certificate)
      if (freeBytes < 0) {
        break
      }

      certificates.push(certificate)
    }

    return certificates
  }

  /**
   * Returns the ids of the certificates that the log needs and no subscriber holds, newest first.
   */
  #absentCertificateIds(nowMs: number): Set<string> {
    // In both messages and certificates, the field `session` holds the certificate's id.
    const newestFirst = this.#log.since(0, nowMs).reverse()
    const ids = new Set(newestFirst.map((message) => message.session))

    for (const { certificate } of this.#subscribers.values()) {
      if (certificate !== undefined) {
        ids.delete(certificate.session)
      }
    }

    return ids
  }
}

function savedCertificateBytes(certificate: Certificate | undefined): number {
  return (certificate?.bytes.length ?? 0) + CERTIFICATE_OVERHEAD_BYTES
}
