// A Worker that rehearses a join in global scope, and responds with the outcome and with what its edge has counted.

import { createEdge } from '../../workers/core/edge.ts'
import { withCore } from '../../workers/core/index.ts'
import { unreported } from '../../workers/core/metrics/counters.ts'
import { rehearseJoin } from '../../workers/core/warm-up.ts'
import * as features from '../../workers/features.ts'

let hookCalls = 0
const edge = createEdge(withCore(features), () => {
  hookCalls++
  return false
})
const { status } = await rehearseJoin(edge, ['ROOMS'])
const startupMs = Date.now()

export default {
  fetch: (request: Request, env: never, context: ExecutionContext) =>
    request.url.endsWith('/rehearsal')
      ? Response.json({ status, hookCalls, startupMs, counts: unreported.counts })
      : edge.fetch(request, env, context),
}
