// The chunk of the feature `failover`. Failover starts at once if there are several edges, and
// otherwise when a socket fails.

import { EDGES_MAX } from '../../../protocol/core/failover/limits.ts'
import type { Waypost } from '../api.ts'
import { getClient } from '../client.ts'
import type { Edges } from '../edge/edges.ts'
import { type Failover, openFailover } from '../edge/failover.ts'

export function checkEdges(urls: readonly URL[]): void {
  const hasDuplicates = new Set(urls.map(({ href }) => href)).size < urls.length
  if (urls.length > EDGES_MAX || hasDuplicates) {
    throw new RangeError(`connect: there must be at most ${EDGES_MAX} edges, all different`)
  }
}

export function open(waypost: Waypost): void {
  enableFailover(getClient(waypost).parts.edges)
}

export function enableFailover(edges: Edges): void {
  const { failures, closed } = edges.client
  let starting: Promise<Failover | undefined> | undefined

  const adopt = (failover: Failover | undefined) => {
    starting = undefined

    if (closed?.aborted) {
      failover?.close()
    } else {
      edges.failover = failover
    }

    return failover
  }

  const start = () => {
    // If this fails, we try again the next time a socket fails.
    starting ??= openFailover(edges).catch(failures.reporter('starting failover')).then(adopt)
    return starting
  }

  const retry = async () => {
    // An attempt that is under way may have read `recommended` already.
    await starting
    if (edges.hasOutage && edges.failover === undefined) {
      await start()
    }
  }

  edges.starter = { start, retry }
  if (edges.configured.length > 1) {
    void start()
  }
}
