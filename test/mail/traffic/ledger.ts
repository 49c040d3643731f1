// Tracks every envelope: its sender, the response to its put, where it was delivered, and whether
// it was acknowledged. Any violation of these rules is reported as a fault.
//
// Order: a sender waits for each response before sending the next envelope with the same mailbox
// and priority. Those envelopes must first arrive in that order, without gaps. Concurrent puts have
// no defined order.
//
// Redelivery: an unacknowledged envelope may arrive again whenever its owner connects without a
// cursor from the object's current run. An acknowledged envelope may only arrive again if its
// sender repeated the put in a later run, because the response was lost and the object no longer
// remembers the id.
//
// Completeness: an owner with room in its window must have been sent every envelope that was
// confirmed earlier. So if the owner then makes a request, those envelopes must arrive before the
// response. An owner that reads over HTTP must have received them by the last page.

import type { Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import type { EnvelopeFrame } from '../../../protocol/mail/frames.ts'

export interface Tracked {
  readonly id: string
  readonly owner: number
  readonly line: string
  readonly sequence: number
  readonly priority: Priority
  /** The envelope's bytes. Set to undefined once its put was confirmed and it was delivered. */
  envelope: Uint8Array | undefined
  readonly bytes: number
  attempts: number
  /**
   * The last run of the object in which a put of this envelope finished, with or without a
   * response.
   */
  lastPutRun: number
  putting: boolean
  answered: boolean
  delivered: boolean
  /**
   * The run of the object in which the owner first acknowledged this envelope. The envelope may be
   * deleted from then on.
   */
  ackedInRun: number | undefined
  /** Whether the edge has confirmed the acknowledgement. */
  taken: boolean
}

/**
 * Tracks the envelopes that an owner received on one socket, or in one sequence of HTTP pages,
 * during one run of the object.
 */
export interface Reading {
  /**
   * The incarnation in the reader's cursor, and the envelopes that were received before that
   * cursor.
   */
  incarnation: string | undefined
  readonly seen: Set<string>
}

export const incarnationOf = (cursor: Uint8Array) => toBase64url(cursor.subarray(0, 6))

export class Ledger {
  /**
   * Number of times that the edge or one of its objects was killed. It is incremented before each
   * kill.
   */
  run = 0
  readonly faults: string[] = []
  readonly counts = {
    answered: 0,
    answeredKnown: 0,
    attempts: 0,
    delivered: 0,
    deliveredAgain: 0,
    deliveredAgainAfterTaken: 0,
    taken: 0,
  }
  readonly envelopes = new Map<string, Tracked>()
  readonly #delivered = new Map<string, number>()
  /**
   * For each owner, the envelopes that were confirmed as stored but have not been delivered yet.
   */
  readonly #due = new Map<number, Set<Tracked>>()

  fault(text: string): void {
    this.faults.push(text)
  }

  write(
    fields: Pick<Tracked, 'id' | 'owner' | 'line' | 'sequence' | 'priority'>,
    envelope: Uint8Array,
  ): Tracked {
    const tracked: Tracked = {
      ...fields,
      envelope,
      bytes: envelope.length,
      attempts: 0,
      lastPutRun: 0,
      putting: false,
      answered: false,
      delivered: false,
      ackedInRun: undefined,
      taken: false,
    }

    this.envelopes.set(tracked.id, tracked)
    return tracked
  }

  putting(tracked: Tracked): void {
    tracked.attempts++
    tracked.putting = true
    this.counts.attempts++
  }

  /** Records that a put got a response, or that its response was lost. */
  putEnded(tracked: Tracked, answer?: { readonly known: boolean }): void {
    tracked.putting = false
    tracked.lastPutRun = this.run

    if (answer === undefined) {
      return
    }

    tracked.answered = true
    this.counts.answered++

    if (!tracked.delivered) {
      this.#dueTo(tracked.owner).add(tracked)
    }

    if (!answer.known) {
      return
    }

    this.counts.answeredKnown++

    if (tracked.attempts === 1) {
      this.fault(`${named(tracked)} was reported as known on its first put`)
    }
  }

  /** Returns true if the envelope is new to the application. */
  deliver(
    owner: number,
    frame: Pick<EnvelopeFrame, 'id' | 'priority' | 'envelope'>,
    reading: Reading,
  ): boolean {
    const tracked = this.envelopes.get(toBase64url(frame.id))
    if (tracked === undefined) {
      this.fault(`owner ${owner} received an envelope that was never sent`)
      return false
    }

    if (tracked.owner !== owner) {
      this.fault(`${named(tracked)} was wrongly delivered to owner ${owner}`)
    }

    if (tracked.priority !== frame.priority) {
      this.fault(`${named(tracked)} arrived with the wrong priority ${frame.priority}`)
    }

    if (tracked.envelope !== undefined && !equalBytes(tracked.envelope, frame.envelope)) {
      this.fault(`${named(tracked)} differs from what was sent`)
    }

    if (reading.seen.has(tracked.id) && !this.#mayBeNew(tracked)) {
      this.fault(`${named(tracked)} arrived twice on one socket or cursor`)
    }

    reading.seen.add(tracked.id)

    if (tracked.taken) {
      if (this.#mayBeNew(tracked)) {
        this.counts.deliveredAgainAfterTaken++
      } else {
        this.fault(`${named(tracked)} arrived after its deletion was confirmed`)
      }
    }

    if (tracked.delivered) {
      this.counts.deliveredAgain++
      return false
    }

    this.#first(tracked)
    return true
  }

  #first(tracked: Tracked): void {
    tracked.delivered = true
    this.#dueTo(tracked.owner).delete(tracked)
    this.counts.delivered++

    const expected = this.#delivered.get(tracked.line) ?? 0
    if (tracked.sequence !== expected) {
      this.fault(`${named(tracked)} arrived out of order; expected ${expected}`)
    }

    this.#delivered.set(tracked.line, tracked.sequence + 1)

    if (tracked.answered) {
      tracked.envelope = undefined
    }
  }

  /** Returns the envelopes that are certainly stored for this owner and have not arrived. */
  due(owner: number): readonly Tracked[] {
    return [...this.#dueTo(owner)]
  }

  /**
   * Reports the envelopes that the mailbox skipped: they were stored before the owner requested
   * more, but were not delivered.
   */
  reportSkipped(due: readonly Tracked[]): void {
    for (const tracked of due) {
      if (!tracked.delivered) {
        this.fault(`${named(tracked)} was skipped by the mailbox`)
      }
    }
  }

  #dueTo(owner: number): Set<Tracked> {
    const due = this.#due.get(owner) ?? new Set()
    this.#due.set(owner, due)
    return due
  }

  /**
   * Returns true if the envelope was sent again after the run in which it was acknowledged. The
   * object then treats it as a new one.
   */
  #mayBeNew({ attempts, putting, lastPutRun, ackedInRun }: Tracked): boolean {
    return attempts > 1 && ackedInRun !== undefined && (putting || lastPutRun > ackedInRun)
  }

  /** `run` is the run in which the edge receives the acknowledgement, or an earlier one. */
  ack(ids: readonly string[], run: number): void {
    for (const id of ids) {
      const tracked = this.envelopes.get(id)
      if (tracked !== undefined) {
        tracked.ackedInRun ??= run
      }
    }
  }

  /** Records that the edge has confirmed the deletion of these envelopes. */
  taken(ids: readonly string[]): void {
    for (const id of ids) {
      const tracked = this.envelopes.get(id)
      if (tracked === undefined || tracked.taken) {
        continue
      }

      tracked.taken = true
      this.counts.taken++
    }
  }

  /** Compares the ledger with the envelopes on disk while the edge is not running. */
  compare(
    onDisk: ReadonlyMap<string, { readonly priority: Priority; readonly bytes: number }>,
  ): void {
    for (const tracked of this.envelopes.values()) {
      const row = onDisk.get(tracked.id)
      if (row === undefined) {
        if (tracked.answered && tracked.ackedInRun === undefined) {
          this.fault(`${named(tracked)} was confirmed but is not on disk`)
        }

        continue
      }

      if (row.priority !== tracked.priority || row.bytes !== tracked.bytes) {
        this.fault(`${named(tracked)} is on disk as ${row.priority} of ${row.bytes} bytes`)
      }

      if (tracked.taken && !this.#mayBeNew(tracked)) {
        this.fault(`${named(tracked)} is still on disk after its deletion was confirmed`)
      }
    }

    for (const id of onDisk.keys()) {
      if (!this.envelopes.has(id)) {
        this.fault(`${id} is on disk but was never sent`)
      }
    }
  }

  /**
   * Envelopes that were confirmed as stored, but have not arrived or whose acknowledgement has not
   * been confirmed.
   */
  get open(): readonly Tracked[] {
    return [...this.envelopes.values()].filter(
      ({ answered, delivered, taken }) => answered && (!delivered || !taken),
    )
  }

  /** Reports the remaining faults after all traffic has ended. */
  close(): void {
    for (const tracked of this.envelopes.values()) {
      if (tracked.answered && !tracked.delivered) {
        this.fault(`${named(tracked)} was confirmed but never arrived`)
      }

      if (!tracked.answered) {
        this.fault(`${named(tracked)} never got a response`)
      }
    }
  }
}

function named({ line, sequence, attempts }: Tracked): string {
  return `envelope ${sequence} of line ${line} (put ${attempts} times)`
}
