// What this page knows about peers that the edge does not. The edge sees only ids, so names come
// from whoever started the peers, such as `npm run demo`.

import type { Tier } from '../tour/state.ts'
import { Store } from '../ui/store.ts'

export interface KnownPeer {
  readonly name: string
  readonly tier?: Tier
  /** Gives the peer a halo in the graph. */
  readonly isHighlighted?: boolean
  /** The name of the peer to which the graph draws an arrow from this one. */
  readonly pointsTo?: string | undefined
}

/** Keyed by peer id. */
export const knownPeers = new Store<Readonly<Record<string, KnownPeer>>>({})

export function addKnownPeers(peers: Readonly<Record<string, KnownPeer>>): void {
  knownPeers.set({ ...knownPeers.value, ...peers })
}
