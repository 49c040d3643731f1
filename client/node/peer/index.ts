// The entry point of `waypost/experimental/peer`, a peer that stays online on behalf of others.
// `npx waypost peer` runs one.

import type { AlwaysOnPeer, PeerOptions } from './api.ts'
import { openPeer } from './peer.ts'

export { contractSource } from '../contract-source.ts'
export type { AlwaysOnPeer, KeepRequest, PeerOptions, TaskStatus } from './api.ts'

/**
 * Starts a peer that stays online to keep topics, documents and content available. Resolves without
 * waiting for the edge; its tasks start as soon as the edge is reachable.
 *
 * @example
 * const peer = await startPeer('https://edge.example.com', { topics: ['news'], diskMb: 500 })
 * console.log(peer.waypost.id, peer.tasks)
 */
export function startPeer(
  edge: string | readonly string[],
  options: PeerOptions = {},
): Promise<AlwaysOnPeer> {
  return openPeer(edge, options)
}
