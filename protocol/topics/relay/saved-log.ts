// A topic's Durable Object keeps its recent messages in memory (replay-log.ts), and loses them when
// it hibernates. This file saves the newest part of that log, and the publishers' certificates that
// are needed to verify it. They are saved in the *attachment* of one socket, which Cloudflare keeps
// while the object sleeps. Unlike a write to storage, that costs nothing.
//
// Every attachment holds its socket's `Subscriber` record, and one also holds the `LogBackup`. A
// subscriber that publishes has its certificate in its record, so the backup needs only the
// certificates of publishers that are not connected.

import type { Certificate } from '../message.ts'
import type { CertificateCache } from './certificate-cache.ts'
import type { ReplayLog } from './replay-log.ts'
import type { LogBackup, RelayAttachment, RelayEffect, Subscriber } from './types.ts'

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
  /** The socket whose attachment carries the backup. If it closes, another one takes over. */
  #holder: Socket | undefined
  #isOutdated = false
  readonly #log: ReplayLog
  readonly #subscribers: ReadonlyMap<Socket, Subscriber>
  readonly #certificates: CertificateCache
  readonly #emit: (effect: RelayEffect<Socket>) => void

  constructor(
    log: ReplayLog,
    subscribers: ReadonlyMap<Socket, Subscriber>,
    certificates: CertificateCache,
    emit: (effect: RelayEffect<Socket>) => void,
  ) {
    this.#log = log
    this.#subscribers = subscribers
    this.#certificates = certificates
    this.#emit = emit
  }

  /** Recovers what was saved with a socket. The socket may have closed in the meantime. */
  restore(socket: Socket, { subscriber, logBackup }: RelayAttachment): void {
    if (subscriber.certificate !== undefined) {
      this.#certificates.restore(subscriber.certificate)
    }

    if (logBackup === undefined) {
      return
    }

    for (const certificate of logBackup.certificates) {
      this.#certificates.restore(certificate)
    }

    this.#log.restore(logBackup.log)

    if (this.#subscribers.has(socket)) {
      this.#holder = socket
    } else {
      this.markOutdated()
    }
  }

  /** Call this when the log, or the certificates that its messages need, must be saved again. */
  markOutdated(): void {
    this.#isOutdated = true
  }

  /** Logged messages may need this subscriber's certificate, so the backup must take it over. */
  onSubscriberLeft({ certificate }: Subscriber): void {
    if (certificate !== undefined) {
      this.markOutdated()
    }
  }

  /** Call this when a subscriber has a new certificate. The backup takes over its previous one. */
  saveSubscriber(socket: Socket, subscriber: Subscriber): void {
    this.markOutdated()

    // The holder's attachment is written by `saveIfOutdated`, together with the backup.
    if (socket !== this.#holder) {
      this.#emit({ kind: 'saveAttachment', socket, attachment: { subscriber } })
    }
  }

  /** Saves a new backup, unless the saved one is current or we have no socket. */
  saveIfOutdated(nowMs: number): void {
    const hasHolder = this.#holder !== undefined && this.#subscribers.has(this.#holder)
    if (hasHolder && !this.#isOutdated) {
      return
    }

    const socket = hasHolder ? this.#holder : this.#subscribers.keys().next().value
    if (socket === undefined) {
      return
    }

    this.#holder = socket
    this.#isOutdated = false

    const subscriber = this.#subscribers.get(socket) as Subscriber
    const logBackup = this.#createBackup(subscriber, nowMs)
    this.#emit({ kind: 'saveAttachment', socket, attachment: { subscriber, logBackup } })
  }

  /** The backup's certificates get the space that the log and the holder's own one leave free. */
  #createBackup(holder: Subscriber, nowMs: number): LogBackup {
    const log = this.#log.snapshot(nowMs, HIBERNATED_LOG_BYTES_MAX)
    const usedBytes = log.bytes.length + savedCertificateBytes(holder.certificate)
    const freeBytes = LOG_AND_CERTIFICATES_BYTES_MAX - usedBytes

    return { log, certificates: this.#absentCertificates(freeBytes, nowMs) }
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
    const newestFirst = this.#log.since(0, nowMs).reverse()
    const ids = new Set(newestFirst.map((message) => message.certificateId))

    for (const { certificate } of this.#subscribers.values()) {
      if (certificate !== undefined) {
        ids.delete(certificate.id)
      }
    }

    return ids
  }
}

function savedCertificateBytes(certificate: Certificate | undefined): number {
  return (certificate?.bytes.length ?? 0) + CERTIFICATE_OVERHEAD_BYTES
}
