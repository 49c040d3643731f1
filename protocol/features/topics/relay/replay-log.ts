// The recent messages of a relay object, which it replays to subscribers that reconnect. The log
// also tracks how far back it is complete, so that the object can tell a subscriber whether a
// replay covers its whole absence.
//
// The log lives in memory, because a storage write for each message would cost more than relaying
// it. Its newest part is saved with one of the sockets, so that it survives hibernation. A new
// child in the tree is sent a full snapshot.

import { BoundedMap } from '../../../core/base/containers/bounded-map.ts'
import * as t from '../../../core/base/formats/codec.ts'
import { NEVER } from '../../../core/base/units.ts'
import { MESSAGE } from '../frames.ts'
import { REPLAY_MS } from '../limits.ts'
import type { Certificate, TopicMessage } from '../message.ts'
import type { CertificateCache } from './certificate-cache.ts'
import type { LogBackup, LogSnapshot, RelayAttachment, RelayEffect, Subscriber } from './types.ts'

/**
 * Maximum size of the replay log, which is enough for ten seconds of small messages at the default
 * rate. A subscriber that needs older messages receives `missed`.
 */
const REPLAY_MAX = { messages: 1_000, bytes: 512 * 1_024 } as const

const ENTRY = t.record({ atMs: t.u64, message: t.sized(MESSAGE) })
type LogEntry = t.Infer<typeof ENTRY>
/** An encoded entry has 8 bytes for its time, and 2 for the length of its message. */
const ENTRY_HEADER_BYTES = 8 + 2

export class ReplayLog {
  /**
   * The log holds every reliable message of the topic since this time. It is `NEVER` (infinity)
   * while the topic's messages do not reach this object.
   */
  #completeSinceMs = NEVER
  /**
   * The reliable messages by id, in the order in which they were added. That is the order of their
   * arrival, except that `restore` may append older ones.
   */
  readonly #entries = new Map<string, LogEntry>()
  #byteCount = 0
  /** Unreliable messages are never replayed. Their ids serve to recognize duplicates. */
  readonly #unreliableIds = new BoundedMap<string, true>(REPLAY_MAX.messages)

  /** Records that every message since this time has reached the log. */
  markCompleteSince(sinceMs: number): void {
    this.#completeSinceMs = Math.min(this.#completeSinceMs, sinceMs)
  }

  /** Records that messages from before this time may be missing. */
  markLossBefore(atMs: number): void {
    this.#completeSinceMs = Math.max(this.#completeSinceMs, atMs)
  }

  /** Records that the topic's messages do not reach the log for now. */
  markIncomplete(): void {
    this.#completeSinceMs = NEVER
  }

  has(id: string): boolean {
    return this.#entries.has(id) || this.#unreliableIds.has(id)
  }

  /** Adds a message, unless the log already has it. */
  add(message: TopicMessage, atMs: number): void {
    if (this.has(message.id)) {
      return
    }

    if (!message.isReliable) {
      this.#unreliableIds.set(message.id, true)
      return
    }

    this.#entries.set(message.id, { message, atMs })
    this.#byteCount += message.bytes.length

    // Evict the messages that were added first. The log is then complete only after their arrival.
    for (const [id, evicted] of this.#entries) {
      if (this.#entries.size <= REPLAY_MAX.messages && this.#byteCount <= REPLAY_MAX.bytes) {
        break
      }

      this.#entries.delete(id)
      this.#byteCount -= evicted.message.bytes.length
      this.markLossBefore(evicted.atMs + 1)
    }
  }

  /**
   * Returns true if the log still holds every reliable message that arrived at or after `sinceMs`.
   */
  covers(sinceMs: number, nowMs: number): boolean {
    return sinceMs >= Math.max(this.#completeSinceMs, nowMs - REPLAY_MS)
  }

  /** Returns the reliable messages that arrived at or after `sinceMs`, oldest first. */
  since(sinceMs: number, nowMs: number): TopicMessage[] {
    const fromMs = Math.max(sinceMs, nowMs - REPLAY_MS)
    return [...this.#entries.values()]
      .filter(({ atMs }) => atMs >= fromMs)
      .sort((a, b) => a.atMs - b.atMs)
      .map(({ message }) => message)
  }

  /** Returns the newest reliable messages that fit into `bytesMax`. */
  snapshot(nowMs: number, bytesMax = Number.POSITIVE_INFINITY): LogSnapshot {
    let completeSinceMs = this.#completeSinceMs
    let byteCount = 0
    const included: LogEntry[] = []

    // A message that does not fit makes the snapshot incomplete up to its arrival.
    for (const entry of [...this.#entries.values()].reverse()) {
      if (entry.atMs < nowMs - REPLAY_MS) {
        continue
      }

      byteCount += ENTRY_HEADER_BYTES + entry.message.bytes.length

      if (byteCount <= bytesMax) {
        included.push(entry)
      } else {
        completeSinceMs = Math.max(completeSinceMs, entry.atMs + 1)
      }
    }

    // The bytes are copied, because serializing a view would include the writer's whole buffer.
    return { completeSinceMs, bytes: t.encode(t.list(ENTRY), included.reverse()).slice() }
  }

  /**
   * Adds the messages of a snapshot. Afterwards, the log is complete at least as far back as the
   * snapshot was.
   */
  restore({ completeSinceMs, bytes }: LogSnapshot): void {
    this.markCompleteSince(completeSinceMs)

    for (const { message, atMs } of t.decode(t.list(ENTRY), bytes)) {
      this.add(message, atMs)
    }
  }
}

// ---- surviving hibernation ----------------------------------------------------------------------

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

/**
 * Saves the newest part of the log, and the certificates that verify it, in the attachment that
 * Cloudflare keeps with one socket. Unlike a write to storage, that costs nothing.
 *
 * Every attachment holds its socket's `Subscriber` record, and one also holds the `LogBackup`. A
 * subscriber that publishes has its certificate in its record, so the backup needs only the
 * certificates of publishers that are not connected.
 */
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
