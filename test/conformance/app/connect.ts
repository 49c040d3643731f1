// `connect()` from `waypost`, with every feature that an application can pass to it.

import { calls } from '../../../client/calls.ts'
import { connections } from '../../../client/connections/index.ts'
import { failover } from '../../../client/failover.ts'
import { type ConnectOptions, connect as connectClient } from '../../../client/index.ts'
import { mail } from '../../../client/mail/index.ts'
import { peerExchange } from '../../../client/peer-exchange/index.ts'

const features = [calls, connections, failover, mail, peerExchange]

export function connect(edge: string, options: ConnectOptions = {}) {
  return connectClient(edge, { features, ...options })
}
