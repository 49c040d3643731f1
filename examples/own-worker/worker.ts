// Your own Worker. It has a route of its own, and mounts the edge at /edge.
// `npx waypost init` writes wrangler.json, which binds the objects of the edge.
import { edge } from 'waypost/edge'

export * from 'waypost/edge/objects'

const waypost = edge({ path: '/edge' })

export default {
  fetch(request, env, context) {
    const { pathname } = new URL(request.url)
    if (pathname.startsWith('/edge')) {
      return waypost.fetch(request, env, context)
    }

    if (pathname === '/api/room') {
      return Response.json({ name: `visitors-${request.cf?.country ?? 'all'}` })
    }

    return new Response('Not found', { status: 404 })
  },
} satisfies ExportedHandler<Parameters<typeof waypost.fetch>[1]>
