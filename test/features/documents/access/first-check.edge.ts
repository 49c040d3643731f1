// An edge that holds back the checks of new sockets' tokens, for first-check.client.test.ts. The
// route /checks?answer= decides them, and `held` makes them wait.

import { deployment } from '../../../../durable-objects/core/deployment.ts'
import type { TokenStatus } from '../../../../protocol/core/access/revocation.ts'
import { sleep } from '../../../../protocol/core/base/promises.ts'
import edge from '../../../../workers/index.ts'

const POLL_MS = 10

let answer: TokenStatus | 'held' = 'valid'

deployment.features.unshift({
  name: 'held checks',
  // An object cannot await a promise that another request resolves, so it polls.
  async checkToken() {
    while (answer === 'held') {
      await sleep(POLL_MS)
    }

    return answer
  },
})

export default {
  async fetch(request: Request, env: object, context: ExecutionContext): Promise<Response> {
    const { pathname, searchParams } = new URL(request.url)
    if (pathname !== '/checks') {
      return edge.fetch(request, env as never, context)
    }

    answer = searchParams.get('answer') as typeof answer
    return new Response(null, { status: 204 })
  },
}
