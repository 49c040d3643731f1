// Every feature that an application can pass to `connect()`. Test clients have all of them.

export { connections } from '../client/connections/index.ts'
export { failover } from '../client/failover.ts'
export { mail } from '../client/mail/index.ts'
export { calls } from '../client/media/index.ts'
export { peerExchange } from '../client/peer-exchange/index.ts'
