// Draining lets an administrator ask all clients to move to the next edge on their list. A drained
// edge still accepts all clients, because some clients know no other edge, and mailboxes stay open
// on every edge.

import { DRAIN_CACHE_MS } from '../../../protocol/admin/drain/limits.ts'
import { serviceClient } from '../../../protocol/core/edge/service-object.ts'
import type { EdgeContext, EdgeFeature } from '../../core/feature.ts'
import * as s from '../../core/schema.ts'

type DrainMethod = 'leaveInMs' | 'drain' | 'undo'

/**
 * The service that stores the drain state. Each method returns the time until clients should leave,
 * or undefined if the edge is not drained.
 */
type DrainSwitch = Record<DrainMethod, () => number | undefined>

const responses = {
  200: s.json(
    'Whether the edge is drained',
    s.object(
      {
        drained: s.flag,
        leaveInMs: s.optional(
          s.described('Time until clients leave, or 0 if they should leave now', s.ms),
        ),
      },
      'Drain',
    ),
  ),
}

export const drain: EdgeFeature = {
  name: 'drain',
  routes: {
    'GET /v1/drain': {
      summary: 'Check whether clients should move to another edge',
      access: 'public',
      priority: 'high',
      responses,
      handler: (c) => (isCached() ? respondWithState(c) : callSwitch(c, 'leaveInMs')),
    },
    'PUT /v1/drain': {
      summary: 'Send all clients to their next edge',
      access: 'admin',
      priority: 'critical',
      responses,
      handler: (c) => callSwitch(c, 'drain'),
    },
    'DELETE /v1/drain': {
      summary: 'Stop draining, and let clients return',
      access: 'admin',
      priority: 'critical',
      responses,
      handler: (c) => callSwitch(c, 'undo'),
    },
  },
}

/** The drain state that this isolate last fetched. */
let cached: { readonly atMs: number; readonly leaveInMs: number | undefined } | undefined

const isCached = () => cached !== undefined && Date.now() - cached.atMs < DRAIN_CACHE_MS

async function callSwitch(c: EdgeContext, method: DrainMethod): Promise<Response> {
  const leaveInMs = await serviceClient<DrainSwitch>(c.env, 'drain')[method]()
  cached = { atMs: Date.now(), leaveInMs }
  return respondWithState(c)
}

function respondWithState(c: EdgeContext): Response {
  if (cached?.leaveInMs === undefined) {
    return c.json({ drained: false })
  }

  // The cached delay counts from the time at which it was fetched.
  const leaveInMs = Math.max(0, cached.atMs + cached.leaveInMs - Date.now())
  return c.json({ drained: true, leaveInMs })
}
