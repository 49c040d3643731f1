// The entry point of `waypost/experimental/peer`, a peer that stays online on behalf of others.
// `npx waypost peer` runs one.

export { contractSource } from '../../features/node/sources.ts'
export type { AlwaysOnPeer, KeepRequest, PeerOptions, TaskStatus } from './api.ts'
export { startPeer } from './peer.ts'
