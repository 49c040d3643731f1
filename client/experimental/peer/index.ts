// The entry point of `waypost/experimental/peer`, a peer that stays online on behalf of others.
// `npx waypost peer` runs one.

export type { AlwaysOnPeer, KeepRequest, PeerOptions, TaskStatus } from './api.ts'
export { contractSource } from './contract-source.ts'
export { startPeer } from './peer.ts'
