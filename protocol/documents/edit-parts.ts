// An edit that is too large for one entry takes several. Entries of other clients can lie between them.
//
// A part: 2 zero bytes + 32 hash of the edit + 1 index + 1 count + content. A Yjs update that starts with two zeros ends there.

import { concat, SIZES } from '../core/crypto/suite.ts'
import { toBase64url } from '../core/wire/base64url.ts'
import { LOG_BATCH_BYTES } from './limits.ts'

const INDEX_AT = 2 + SIZES.hash
const CONTENT_AT = INDEX_AT + 2
const idOf = (part: Uint8Array) => toBase64url(part.subarray(2, INDEX_AT))

export function splitEdit(edit: Uint8Array, digest: Uint8Array): Uint8Array[] {
  const length = Math.ceil(edit.length / LOG_BATCH_BYTES)
  return Array.from({ length }, (_, i) =>
    concat([
      new Uint8Array(2),
      digest,
      Uint8Array.of(i, length),
      edit.subarray(i * LOG_BATCH_BYTES, (i + 1) * LOG_BATCH_BYTES),
    ]),
  )
}

export class EditParts {
  readonly #edits = new Map<string, Map<number, Uint8Array> | 'complete'>()

  has(part: Uint8Array): boolean {
    const parts = this.#edits.get(idOf(part))
    return parts === 'complete' || parts?.has(part[INDEX_AT] ?? 0) === true
  }

  /** Returns the entries that are whole edits, and the edits that these entries complete. */
  join(entries: readonly Uint8Array[]): Uint8Array[] {
    return entries.flatMap((entry) => {
      if (entry.length <= CONTENT_AT || entry[0] !== 0 || entry[1] !== 0) return [entry]
      const parts = this.#edits.get(idOf(entry)) ?? new Map<number, Uint8Array>()
      if (parts === 'complete') return []
      const [index = 0, count] = entry.subarray(INDEX_AT)
      const isComplete = parts.set(index, entry.subarray(CONTENT_AT)).size === count
      this.#edits.set(idOf(entry), isComplete ? 'complete' : parts)
      return isComplete ? [concat([...parts].sort(([a], [b]) => a - b).map(([, content]) => content))] : []
    })
  }
}
