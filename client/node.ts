// `waypost/node`: the client in Node, which keeps identities in files.

import type { ConnectOptions, Waypost } from './core/api/types.ts'
import { connect as connectClient } from './index.ts'

export { identitiesIn } from './core/identity/identity-manager.ts'

export interface NodeOptions extends ConnectOptions {
  /** Folder for identities and their data. Default: `.waypost/identities` in the user's home. */
  readonly directory?: string
}

/** Like `connect()` in a browser, but all traffic takes the relay, because Node has no WebRTC. */
export async function connect(
  edge: string | readonly string[],
  { directory, identity, ...options }: NodeOptions = {},
): Promise<Waypost> {
  if ([edge].flat().some((each) => each.startsWith('/')))
    throw new TypeError(
      'connect: Node has no page, so the edge needs a whole URL, such as http://localhost:8787',
    )
  if (identity === undefined) return connectClient(edge, options)
  const choice = typeof identity === 'string' ? { name: identity } : identity
  const kept = { ...choice, ...(directory !== undefined && { directory }) }
  return connectClient(edge, { ...options, identity: kept as Exclude<ConnectOptions['identity'], undefined> })
}
