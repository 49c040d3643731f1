// A Node client that stores its identities in a folder and sends all traffic through the relay.

import type { ReadyWaypost } from '../../../client/index.ts'
import { type ConnectOptions, connect } from './connect.ts'

export interface NodeOptions extends ConnectOptions {
  readonly directory?: string
}

export function connectByRelay(
  edge: string | readonly string[],
  { directory, identity, ...options }: NodeOptions = {},
): Promise<ReadyWaypost> {
  if (options.auth !== undefined) {
    return connect(edge, { ...options, directory } as ConnectOptions)
  }

  if (identity === undefined) {
    return connect(edge, options)
  }

  const choice = typeof identity === 'string' ? { name: identity } : identity
  const persistent = { ...choice, ...(directory !== undefined && { directory }) }
  return connect(edge, {
    ...options,
    identity: persistent as Exclude<ConnectOptions['identity'], undefined>,
  })
}
