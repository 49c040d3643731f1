// The features that a test client has unless its test passes other `features`. They change how the
// core sends and connects, so the core's own tests should run with them. Any other feature is
// switched on by its own tests, and needs no line here.

export { enablePeerExchange as peerExchange } from '../client/experimental/peer-exchange/index.ts'
export { enableConnections as connections } from '../client/features/connections/index.ts'
export { openMail as mail } from '../client/mail/index.ts'
