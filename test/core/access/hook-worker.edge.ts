// An application Worker with an `authorize` hook. Tokens are plain user names, and
// `PUT /users/NAME` sets what the hook returns for that user or peer id.

import { deployment } from '../../../durable-objects/core/deployment.ts'
import type { Access } from '../../../protocol/core/access/access.ts'
import * as features from '../../../workers/features.ts'
import { edgeWith } from '../../../workers/mounted-edge.ts'

const users = new Map<string | undefined, Access | false>()
const edge = edgeWith(
  features,
  deployment,
)({
  authorize: ({ peer, token, room }) =>
    users.get(peer) ?? users.get(`${token}@${room}`) ?? users.get(token ?? 'anonymous') ?? false,
})

export default {
  async fetch(request: Request, env: never, context: ExecutionContext): Promise<Response> {
    const [, name] = new URL(request.url).pathname.split(/^\/users\//)
    if (name === undefined) {
      return edge.fetch(request, env, context)
    }

    users.set(name, await request.json())
    return new Response()
  },
}
