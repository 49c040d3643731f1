// Validates the vertices that arrive from other members, and adds them to the pool. It appends an
// effect to `effects` for each vertex that is dropped, or that becomes ready to be proposed.

import type { Vertex } from './crypto/wire.ts'
import type { Pool } from './pool.ts'
import type { Context, Effect } from './types.ts'

/** Adds vertices to the pool. Returns the new and valid ones, including any that did not fit. */
export function admitVertices(
  vertices: readonly Vertex[],
  pool: Pool,
  context: Context,
  effects: Effect[],
): Vertex[] {
  const distinct = new Map(vertices.map((vertex) => [vertex.id, vertex]))
  const valid: Vertex[] = []

  for (const vertex of distinct.values()) {
    if (admit(vertex, pool, context, effects) === 'valid') {
      valid.push(vertex)
    }
  }

  for (const vertex of pool.markReady()) {
    effects.push({ kind: 'ready', vertex })
  }

  return valid
}

function admit(
  vertex: Vertex,
  pool: Pool,
  context: Context,
  effects: Effect[],
): 'valid' | 'invalid' | 'known' {
  if (pool.isKnown(vertex.id)) {
    return 'known'
  }

  if (!context.members().includes(vertex.author) || !context.validate(vertex)) {
    effects.push({ kind: 'dropped', reason: 'invalid' })
    return 'invalid'
  }

  if (pool.hasRoomFor(vertex, context)) {
    pool.add(vertex)
  } else {
    effects.push({ kind: 'dropped', reason: 'over-window' })
  }

  return 'valid'
}
