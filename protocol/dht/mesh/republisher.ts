// Stores this node's own records in the mesh again and again. Only the owner does so. Other nodes do not copy records to each other,
// because the receiver could not check the reason. So a record disappears soon after its owner has left.

import { toBase64url } from '../../core/base/encoding.ts'
import type { Key } from '../types.ts'
import { MESH_PUBLISHED_MAX, MESH_REPUBLISH_MS } from './limits.ts'
import type { Checked, PublicationKind } from './types.ts'

export interface MeshPublication {
  readonly given: PublicationKind
  readonly key: Key
  readonly item: Checked
}

const POSTPONED_MS = 1_000

export class MeshRepublisher {
  readonly #publications = new Map<string, MeshPublication & { dueAtMs: number }>()

  get wakeAtMs(): number | undefined {
    let first: number | undefined
    for (const { dueAtMs } of this.#publications.values()) {
      if (first === undefined || dueAtMs < first) first = dueAtMs
    }
    return first
  }

  /** The record is due at once. */
  add(publication: MeshPublication, nowMs: number): void {
    const name = toBase64url(publication.key)
    if (!this.#publications.has(name) && this.#publications.size >= MESH_PUBLISHED_MAX)
      throw new RangeError(`more than ${MESH_PUBLISHED_MAX} records are published`)
    this.#publications.set(name, { ...publication, dueAtMs: nowMs })
  }

  remove(key: Key): void {
    this.#publications.delete(toBase64url(key))
  }

  /** Delays the records that are due, because too many are being stored. */
  postpone(nowMs: number): void {
    for (const publication of this.#publications.values())
      publication.dueAtMs = Math.max(publication.dueAtMs, nowMs + POSTPONED_MS)
  }

  /** Returns a record that is due, and schedules it again. `chance` varies the time, so that records do not stay due together. */
  takeDue(nowMs: number, dateMs: number, chance: number): MeshPublication | undefined {
    for (const [name, publication] of this.#publications) {
      if (publication.item.expiresAtMs <= dateMs) this.#publications.delete(name)
      else if (publication.dueAtMs <= nowMs) {
        publication.dueAtMs = nowMs + MESH_REPUBLISH_MS * (0.75 + chance / 2)
        return publication
      }
    }
    return undefined
  }
}
