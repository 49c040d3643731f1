// The entry point of `waypost/experimental/network`, which tunes how peers find, reach and admit
// each other.

export type { ConnectionSettings, HeldLink, RankedEdge } from './connections/index.ts'
export { configure, connections, hold, rankEdges } from './connections/index.ts'
export { peerExchange } from './peer-exchange/index.ts'
export { redeemVoucher, vouchFor } from './users/api.ts'
