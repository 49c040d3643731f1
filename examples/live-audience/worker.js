// The application's server. Its tokens let hosts speak on the stage, and let all others listen.
// `npx waypost init` puts a secret into .dev.vars. For a deploy: `npx wrangler secret put TOKEN_SECRET`.
import { edge } from 'waypost/edge'
import { createToken } from 'waypost/token'

export * from 'waypost/edge/objects'

const HOSTS = ['ada', 'bob']

// The hook keeps the edge closed if a deploy lacks the secret.
const waypost = edge({ authorize: ({ access }) => access ?? false })

export default {
  async fetch(request, env, context) {
    const { pathname, searchParams } = new URL(request.url)
    if (pathname !== '/api/token') return waypost.fetch(request, env, context)
    // This demo has no login. A real server takes the user from its session, never from the URL.
    const userId = searchParams.get('user') ?? 'guest'
    const readOnly = HOSTS.includes(userId) ? [] : ['stage']
    // Without `rights`, every guest could also store mail and DHT records on your account.
    const access = { userId, rooms: ['stage', 'applause'], readOnly, rights: ['join', 'send'] }
    return new Response(await createToken(env.TOKEN_SECRET, access))
  },
}
