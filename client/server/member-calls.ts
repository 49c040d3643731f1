// The calls with which the application's server acts as a member of its network.

import type { Transport } from './transport.ts'

export interface MemberCalls {
  /** Resolves to the backend's peer id, which stays the same across deploys. */
  id(): Promise<string>
}

export function memberCalls(transport: Transport): MemberCalls {
  return {
    id: () => transport.run('identify', {}),
  }
}
