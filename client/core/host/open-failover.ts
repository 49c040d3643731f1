// The chunk of the feature `failover`.

import type { Waypost } from '../api.ts'
import { getClient } from '../client.ts'
import { openFailover } from '../edge/failover.ts'

export function open(waypost: Waypost): void {
  getClient(waypost).parts.edges.enableFailover(openFailover)
}
