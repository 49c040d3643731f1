// The application's server. It signs tokens with TOKEN_SECRET, and the edge accepts only those.
// `npx waypost init` puts a secret into .dev.vars. For a deploy: `npx wrangler secret put TOKEN_SECRET`.
import { edge } from 'waypost/edge'
import { createToken } from 'waypost/token'

export * from 'waypost/edge/objects'

const RED_TEAM = ['ada', 'bob']

// The hook keeps the edge closed if a deploy lacks the secret.
const waypost = edge({ authorize: ({ access }) => access ?? false })

export default {
  async fetch(request, env, context) {
    const { pathname, searchParams } = new URL(request.url)
    if (pathname !== '/api/token') return waypost.fetch(request, env, context)
    // This demo has no login. A real server takes the user from its session, never from the URL.
    const userId = searchParams.get('user') ?? 'ada'
    const rooms = [RED_TEAM.includes(userId) ? 'team-red' : 'team-blue']
    // Without `rights`, every user could also store mail and DHT records on your account.
    return new Response(await createToken(env.TOKEN_SECRET, { userId, rooms, rights: ['join', 'send'] }))
  },
}
