// Schedules the republishing of a node's own records.
//
// Only a record's owner republishes it. Other nodes do not replicate records among themselves. Once
// the owner is offline, a record therefore lasts only until it expires or the nodes that hold it
// have left.

import { toBase64url } from '../../core/base/encoding.ts'
import { NEVER } from '../../core/base/units.ts'
import type { Key } from '../types.ts'
import type { ItemKind, VerifiedItem } from './types.ts'

/**
 * Interval at which our own records are republished, with 25% jitter. After this interval, 15 of
 * the 20 nodes that hold a copy are still online on average, assuming that session lengths follow a
 * Weibull distribution with a mean of 24 minutes.
 */
export const MESH_REPUBLISH_MS = 600_000
/** Maximum number of records that a node republishes. Adding another throws a RangeError. */
const PUBLICATIONS_MAX = 256

interface MeshPublication {
  readonly itemKind: ItemKind
  readonly key: Key
  readonly item: VerifiedItem
}

/** How long a record that is due waits while too many others are being republished. */
const POSTPONEMENT_MS = 1_000

export class MeshRepublisher {
  readonly #publications = new Map<string, MeshPublication & { dueAtMs: number }>()

  get wakeAtMs(): number {
    let earliestMs = NEVER
    for (const { dueAtMs } of this.#publications.values()) {
      earliestMs = Math.min(earliestMs, dueAtMs)
    }

    return earliestMs
  }

  /** Adds a record, which is due for publication immediately. */
  add(publication: MeshPublication, nowMs: number): void {
    // A key can have both a record and a provider entry, for example when a peer publishes a value
    // and also provides it.
    const publicationId = publication.itemKind + toBase64url(publication.key)
    if (!this.#publications.has(publicationId) && this.#publications.size >= PUBLICATIONS_MAX) {
      throw new RangeError(`more than ${PUBLICATIONS_MAX} records are published`)
    }

    this.#publications.set(publicationId, { ...publication, dueAtMs: nowMs })
  }

  /** Delays the records that are due, because too many are already being republished. */
  postpone(nowMs: number): void {
    for (const publication of this.#publications.values()) {
      publication.dueAtMs = Math.max(publication.dueAtMs, nowMs + POSTPONEMENT_MS)
    }
  }

  /**
   * Returns a record that is due and schedules its next publication. `jitter` is a random number
   * from 0 to 1, which keeps records from all being republished at the same moment. `dateMs` is the
   * wall-clock time, by which expired records are discarded.
   */
  takeDue(nowMs: number, dateMs: number, jitter: number): MeshPublication | undefined {
    for (const [publicationId, publication] of this.#publications) {
      if (publication.item.expiresAtMs <= dateMs) {
        this.#publications.delete(publicationId)
      } else if (publication.dueAtMs <= nowMs) {
        publication.dueAtMs = nowMs + MESH_REPUBLISH_MS * (0.75 + jitter / 2)
        return publication
      }
    }

    return undefined
  }
}
