// Starts a client of `waypost`, with failover and every feature that applies to a whole client.

import { enableConnections } from '../../../client/connections.ts'
import { enablePeerExchange } from '../../../client/experimental/network.ts'
import { type ClientOptions, createClient } from '../../../client/index.ts'
import { openMail } from '../../../client/mail.ts'

export type ConnectOptions = Omit<ClientOptions, 'edge'>

export function connect(edge: string, options: ConnectOptions = {}) {
  const waypost = createClient({ edge: [edge], ...options })
  enableConnections(waypost)
  enablePeerExchange(waypost)
  openMail(waypost)

  return waypost.ready
}
