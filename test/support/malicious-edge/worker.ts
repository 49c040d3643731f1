// Entry point of the malicious test edge: the normal edge plus two routes, one for the accomplice
// and one through which tests make the edge misbehave.

import { DEFAULT_NETWORK, roomObjectName } from '../../../protocol/core/base/names.ts'
import type { Env } from '../../../workers/core/feature.ts'
import edge from '../../../workers/index.ts'
import { ACCOMPLICE_PATH, ORDERS_PATH } from '../accomplice/orders.ts'

export { DhtShard, RelayMailbox, ServiceObject } from '../../../workers/index.ts'
export { MaliciousRoom as SignalingRoom } from './room.ts'

export default {
  fetch(request: Request, env: Env, context: ExecutionContext): Promise<Response> {
    const { pathname, searchParams } = new URL(request.url)
    if (pathname !== ACCOMPLICE_PATH && pathname !== ORDERS_PATH) {
      return edge.fetch(request, env, context)
    }

    const room = roomObjectName(DEFAULT_NETWORK, searchParams.get('room') ?? '')
    return env.ROOMS.getByName(room).fetch(request)
  },
}
