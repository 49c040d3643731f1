// Facts about the kinds of mesh requests, which the router and this node's own lookups share.

import { MESH_HOPS_MAX } from './limits.ts'
import type { MeshAnswer, RequestKind } from './messages.ts'
import type { ItemKind } from './types.ts'

/** The answers that a neighbour may give to each kind of request. */
export const EXPECTED_ANSWERS: Readonly<Record<RequestKind, readonly MeshAnswer['kind'][]>> = {
  findNode: ['nodes', 'refused'],
  findValue: ['record', 'nodes', 'refused'],
  getProviders: ['providers', 'nodes', 'refused'],
  store: ['stored', 'refused'],
  addProvider: ['stored', 'refused'],
}

export function isPut(kind: RequestKind): boolean {
  return kind === 'store' || kind === 'addProvider'
}

export function toItemKind(kind: RequestKind): ItemKind {
  return kind === 'store' || kind === 'findValue' ? 'record' : 'provided'
}

/** Increments a hop count, up to the maximum that a message may carry. */
export function incrementHops(hops: number): number {
  return Math.min(MESH_HOPS_MAX, hops + 1)
}
