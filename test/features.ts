// What switches on each feature that applies to a whole client. Test clients have all of them.

export { enableConnections as connections } from '../client/connections/index.ts'
export { openMail as mail } from '../client/mail/index.ts'
export { enablePeerExchange as peerExchange } from '../client/peer-exchange/index.ts'
