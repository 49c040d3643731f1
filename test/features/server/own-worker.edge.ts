// An application's own Worker, whose edge is closed by a hook and has no TOKEN_SECRET. Its route
// /call runs one call of `waypost/server`, for own-worker.client.test.ts.

import { createBackend } from '../../../client/features/server/index.ts'
import { deployment } from '../../../durable-objects/core/deployment.ts'
import * as features from '../../../workers/features.ts'
import { edgeWith } from '../../../workers/mounted-edge.ts'

// A client's token is simply its user id.
const edge = edgeWith(
  features,
  deployment,
)({
  authorize: ({ token }) => token !== undefined && { userId: token },
})

export default {
  async fetch(request: Request, env: object, context: ExecutionContext): Promise<Response> {
    if (new URL(request.url).pathname !== '/call') {
      return edge.fetch(request, env as never, context)
    }

    const { method, args } = await request.json<{ method: string; args: unknown[] }>()
    const call: (...args: unknown[]) => Promise<unknown> = Reflect.get(createBackend(env), method)
    return call(...args).then(
      (result) => Response.json({ result }),
      ({ code, reason, message }) => Response.json({ code, reason, message }),
    )
  },
}
