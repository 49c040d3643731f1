// Draining lets an administrator ask all clients to move to the next edge on their list. A drained
// edge still accepts all clients, because some clients know no other edge, and mailboxes stay open
// on every edge.

import { DRAIN_CACHE_MS } from '../../../protocol/admin/drain/limits.ts'
import { serviceClient } from '../../../protocol/core/edge/service-object.ts'
import type { EdgeContext, EdgeFeature } from '../../core/feature.ts'
import * as s from '../../core/schema.ts'

type Call = 'leaveInMs' | 'drain' | 'undo'

type DrainSwitch = Record<Call, () => number | undefined>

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
      handler: (c) => (isCached() ? answer(c) : callSwitch(c, 'leaveInMs')),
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
let known: { readonly atMs: number; readonly leaveInMs: number | undefined } | undefined

const isCached = () => known !== undefined && Date.now() - known.atMs < DRAIN_CACHE_MS

async function callSwitch(c: EdgeContext, call: Call): Promise<Response> {
  const leaveInMs = await serviceClient<DrainSwitch>(c.env, 'drain')[call]()
  known = { atMs: Date.now(), leaveInMs }
  return answer(c)
}

function answer(c: EdgeContext): Response {
  const body =
    known?.leaveInMs === undefined
      ? { drained: false }
      : { drained: true, leaveInMs: Math.max(0, known.atMs + known.leaveInMs - Date.now()) }

  return c.json(body)
}
