// The entry point of `waypost/experimental/network`, which tunes how peers find and admit each
// other, and where they meet.

export type { RankedEdge } from '../features/connections/index.ts'
export { rankEdges } from '../features/connections/index.ts'
export { redeemVoucher, vouchFor } from '../features/users/api.ts'
export { enablePeerExchange } from './peer-exchange/index.ts'
