// Executes a single request on a DHT shard, the Durable Object that stores one range of keys, and
// writes the resulting rows. The shard's machine (machine.ts) calls `executeRequest` once it has
// fetched everything that the request needs from the shard's parent.

import { hasPrefix, rootPrefix } from '../key-space.ts'
import { createRedirect } from '../shard-tree.ts'
import type { ShardAnswer, ShardRequest } from '../types.ts'
import { findProviders, provide } from './provider-requests.ts'
import { findClosest, getRecord, putRecord } from './record-requests.ts'
import type { ShardContext } from './request-context.ts'

export function executeRequest(context: ShardContext, request: ShardRequest): ShardAnswer {
  const redirect = redirectIfMisplaced(context.prefix, request)
  if (redirect !== undefined) {
    return redirect
  }

  switch (request.kind) {
    case 'get':
      return getRecord(context, request)

    case 'put':
      return putRecord(context, request)

    case 'provide':
      return provide(context, request)

    case 'providers':
      return findProviders(context, request)

    case 'closest':
      return findClosest(context, request)
  }
}

/**
 * If a key in the request does not belong to this shard, returns a redirect to the key's root, the
 * shard that held the key before any split.
 */
function redirectIfMisplaced(prefix: string, request: ShardRequest): ShardAnswer | undefined {
  for (const key of requestKeys(request)) {
    if (hasPrefix(prefix, key)) {
      continue
    }

    // We know of no splits under that root. If there are any, the root redirects the caller again.
    return createRedirect(rootPrefix(key), new Set())
  }

  return undefined
}

function* requestKeys(request: ShardRequest): Iterable<Uint8Array> {
  if (request.kind === 'put') {
    yield request.record.key
  } else if (request.kind === 'get' || request.kind === 'providers') {
    yield request.key
  } else if (request.kind === 'provide') {
    for (const { key } of request.keys) {
      yield key
    }
  }
}
