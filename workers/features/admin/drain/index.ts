// Draining lets an administrator ask all clients to move to the next edge on their list. A drained
// edge still accepts all clients, because some clients know no other edge, and mailboxes stay open
// on every edge.

import * as v from 'valibot'
import { serviceClient } from '../../../../protocol/core/edge/service-object.ts'
import {
  DRAIN_CACHE_MS,
  type DrainService,
} from '../../../../protocol/features/admin/drain/service.ts'
import type { EdgeFeature } from '../../../core/feature.ts'
import { type RouteContext, route } from '../../../core/route.ts'
import * as s from '../../../core/schema.ts'

interface DrainState {
  readonly fetchedAtMs: number
  /** Counts from `fetchedAtMs`. Undefined if the edge is not drained. */
  readonly leaveInMs: number | undefined
}

/** The state that this isolate last fetched. */
let cached: DrainState | undefined

const responses = {
  200: s.json(
    'Whether the edge is drained',
    s.titled('Drain', {
      drained: v.boolean(),
      leaveInMs: s.described(
        'Time until clients leave, or 0 if they should leave now',
        v.optional(s.ms),
      ),
    }),
  ),
}
type DrainContext = RouteContext<{ responses: typeof responses }>

export const drain: EdgeFeature = {
  name: 'drain',
  routes: {
    'GET /v1/drain': route({
      summary: 'Check whether clients should move to another edge',
      access: 'public',
      priority: 'high',
      responses,
      handler(c) {
        if (cached !== undefined && Date.now() - cached.fetchedAtMs < DRAIN_CACHE_MS) {
          return respondWithState(c, cached)
        }

        return callAndRespond(c, 'leaveInMs')
      },
    }),
    'PUT /v1/drain': route({
      summary: 'Send all clients to their next edge',
      access: 'admin',
      priority: 'critical',
      responses,
      handler: (c) => callAndRespond(c, 'drain'),
    }),
    'DELETE /v1/drain': route({
      summary: 'Stop draining, and let clients return',
      access: 'admin',
      priority: 'critical',
      responses,
      handler: (c) => callAndRespond(c, 'undo'),
    }),
  },
}

async function callAndRespond(c: DrainContext, method: keyof DrainService): Promise<Response> {
  const leaveInMs = await serviceClient<DrainService>(c.env, 'drain')[method]()
  cached = { fetchedAtMs: Date.now(), leaveInMs }
  return respondWithState(c, cached)
}

function respondWithState(c: DrainContext, { fetchedAtMs, leaveInMs }: DrainState): Response {
  if (leaveInMs === undefined) {
    return c.json({ drained: false })
  }

  const leaveAtMs = fetchedAtMs + leaveInMs
  return c.json({ drained: true, leaveInMs: Math.max(0, leaveAtMs - Date.now()) })
}
