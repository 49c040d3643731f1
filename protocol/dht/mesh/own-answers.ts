// The answers that a mesh node gives by itself, as opposed to those that its router (router.ts)
// relays from a neighbour. A node answers a search from its own store if it can, and it answers any
// request that can go no further.
//
// An answer repeats the `token` of its request. Its `hops` is 0, as nobody has relayed it yet.

import { MESH_NODES_MAX } from './limits.ts'
import type { MeshAnswer, MeshRequest } from './messages.ts'
import type { PathEnd } from './next-hop.ts'
import type { NodeState } from './node-state.ts'
import { isPut } from './request-kinds.ts'
import type { RoutedRequest } from './routed-request.ts'

/** Returns undefined unless this node's store has what the request searches for. */
export function answerFromStore(
  { kind, key, token }: MeshRequest,
  { store, dateMs }: NodeState,
): MeshAnswer | undefined {
  if (kind === 'findValue') {
    const record = store.record(key, dateMs)
    return record && { kind: 'record', token, hops: 0, bytes: record.bytes }
  }

  if (kind === 'getProviders') {
    const entries = store.providers(key, dateMs).map(({ bytes }) => bytes)
    return entries.length > 0 ? { kind: 'providers', token, hops: 0, provided: entries } : undefined
  }

  return undefined
}

/** Returns the answer to a neighbour's request that ends at this node. */
export function answerAtPathEnd(
  { message, isStoredHere, hasDiscardedAnswer }: RoutedRequest,
  cause: PathEnd,
  { routingTable }: NodeState,
): MeshAnswer {
  const { kind, key, token } = message

  // We refuse a request that has run out of time. The exception is a write that this node has
  // stored itself, which has succeeded with one copy.
  if (cause === 'out-of-time' && !isStoredHere) {
    return { kind: 'refused', token, reason: 'late' }
  }

  if (isPut(kind)) {
    return { kind: 'stored', token, hops: 0, copies: isStoredHere ? 1 : 0 }
  }

  // A neighbour answered with a record, but we were too busy to verify it and discarded it. The
  // record may well exist, so we must not answer that nothing was found.
  if (hasDiscardedAnswer) {
    return { kind: 'refused', token, reason: 'busy' }
  }

  // For a search for a record or providers, an empty list of nodes means that nothing was found.
  const nodes = kind === 'findNode' ? routingTable.nodesNear(key, MESH_NODES_MAX) : []
  return { kind: 'nodes', token, hops: 0, nodes }
}
