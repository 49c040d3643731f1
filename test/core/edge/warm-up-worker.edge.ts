// A Worker that rehearses a join in global scope, and responds with the outcome and with what its edge has counted.

import { createEdge, serveUnmeasured } from '../../../workers/core/edge.ts'
import { withCore } from '../../../workers/core/index.ts'
import { rehearseJoin } from '../../../workers/core/warm-up.ts'

let hookCalls = 0
const edge = createEdge(withCore({}), () => {
  hookCalls++
  return false
})
const { status } = await rehearseJoin(serveUnmeasured)

export default {
  fetch: (request: Request, env: never, context: ExecutionContext) =>
    request.url.endsWith('/rehearsal')
      ? Response.json({ status, hookCalls })
      : edge.fetch(request, env, context),
}
