// `connect()` from `waypost`, with every feature that an application can pass to it.

import { calls } from '../../../client/calls.ts'
import { type ConnectOptions, connect as connectClient, failover } from '../../../client/index.ts'
import { mail } from '../../../client/mail.ts'
import { connections, peerExchange } from '../../../client/network.ts'

const features = [calls, connections, failover, mail, peerExchange]

export function connect(edge: string, options: ConnectOptions = {}) {
  return connectClient(edge, { features, ...options })
}
