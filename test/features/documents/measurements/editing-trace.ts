// The keystrokes with which somebody has written a long text. WAYPOST_EDITING_TRACE names a gzipped
// sequential trace from https://github.com/josephg/editing-traces. Without it, a similar trace is
// generated.

import { readFileSync } from 'node:fs'
import { gunzipSync } from 'node:zlib'
import type * as Y from 'yjs'
import { HOUR_MS } from '../../../../protocol/core/base/units.ts'
import { Random } from '../../../sim/random.ts'

type Patch = readonly [index: number, deleted: number, inserted: string]

/** Five seconds of typing, which become one entry. */
export interface Burst {
  readonly atMs: number
  readonly patches: Patch[]
}

export const BURST_MS = 5_000

export function loadTrace(seed: number): Burst[] {
  const path = process.env.WAYPOST_EDITING_TRACE
  if (path === undefined) {
    return generateTrace(new Random(seed))
  }

  const bursts: Burst[] = []
  for (const { time, patches } of JSON.parse(gunzipSync(readFileSync(path)).toString()).txns) {
    const last = bursts.at(-1)
    if (last !== undefined && Date.parse(time) < last.atMs + BURST_MS) {
      last.patches.push(...patches)
    } else {
      bursts.push({ atMs: Date.parse(time), patches })
    }
  }

  return bursts
}

function generateTrace(random: Random): Burst[] {
  const words = 'a few more words '
  let atMs = 0

  return Array.from({ length: 8_000 }, (_, count) => {
    atMs += random.chance(0.003) ? 96 * HOUR_MS : BURST_MS
    const index = random.below(count * 7 + 1)
    return {
      atMs,
      patches: [
        [index, 0, words],
        [index + 2, words.length - 7, ''],
      ],
    }
  })
}

export function type(doc: Y.Doc, bursts: readonly Burst[]): void {
  const text = doc.getText()
  doc.transact(() => {
    for (const [index, deleted, inserted] of bursts.flatMap(({ patches }) => patches)) {
      text.delete(index, deleted)
      text.insert(index, inserted)
    }
  })
}
