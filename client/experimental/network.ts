// The entry point of `waypost/experimental/network`, which tunes how peers find, reach and admit
// each other.

export type { ConnectionSettings, HeldLink, RankedEdge } from '../features/connections/index.ts'
export { configure, enableConnections, hold, rankEdges } from '../features/connections/index.ts'
export { redeemVoucher, vouchFor } from '../features/users/api.ts'
export { enablePeerExchange } from './peer-exchange/index.ts'
