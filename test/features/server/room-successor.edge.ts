// An edge for room-successor.client.test.ts, at which /week?isOver= decides whether the week for
// undoing a deletion has passed.

import { LogServer } from '../../../durable-objects/features/documents/log-server.ts'
import edge from '../../../workers/index.ts'

let isWeekOver = false

Object.defineProperty(LogServer.prototype, 'isDeletionFinal', {
  get(this: LogServer) {
    return isWeekOver && this.log.erasesAtMs !== undefined
  },
})

export default {
  async fetch(request: Request, env: object, context: ExecutionContext): Promise<Response> {
    const { pathname, searchParams } = new URL(request.url)
    if (pathname !== '/week') {
      return edge.fetch(request, env as never, context)
    }

    isWeekOver = searchParams.get('isOver') === 'true'
    return new Response(null, { status: 204 })
  },
}
