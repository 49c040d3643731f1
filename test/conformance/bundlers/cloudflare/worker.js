// An existing Worker with a Durable Object of its own, to which the edge and one optional feature
// have been added.

import { DurableObject } from 'cloudflare:workers'
import { edge } from 'waypost/edge'

export * from 'waypost/edge/ipfs'
export * from 'waypost/edge/objects'

export class Greeter extends DurableObject {
  greet() {
    return 'Hello'
  }
}

const waypost = edge({ path: '/edge' })

export default {
  async fetch(request, env, context) {
    if (new URL(request.url).pathname.startsWith('/edge')) {
      return waypost.fetch(request, env, context)
    }
    return new Response(await env.GREETER.getByName('only').greet())
  },
}
