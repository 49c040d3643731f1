// The parts that `connect()` opens before it can make a client: the cryptography, the identity, and the edges.

import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { IceServer } from '../../protocol/core/edge/bootstrap.ts'
import type { DeclineReason } from '../../protocol/core/wire/frame-registry.ts'
import { openSuite } from './crypto-suite.ts'
import { Edges } from './edge/edges.ts'
import type { Tokens } from './edge/tokens.ts'
import { newIdentity, type OpenIdentity } from './identity/identity.ts'
import type { IdentityChoice } from './types.ts'

export interface ClientOptions {
  readonly network: string
  /** For rooms that are joined without a timeout of their own. */
  readonly joinTimeoutMs: number | undefined
  /** Set if the platform or the application allows no direct connections. */
  notDirect: DeclineReason | undefined
  /** The application's own. They replace those of the edge. */
  readonly iceServers: readonly IceServer[] | undefined
  readonly traceparent: (() => string | undefined) | undefined
  readonly tokens?: Tokens | undefined
}

export interface ClientParts extends OpenIdentity, ClientOptions {
  readonly suite: Suite
  readonly edges: Edges
  /** True if the identity is kept on this device. Others last as long as the client. */
  readonly isKept: boolean
}

export async function openParts(
  urls: readonly URL[],
  choice: IdentityChoice | undefined,
  options: ClientOptions,
): Promise<ClientParts> {
  const isKept = choice !== undefined
  const suite = await openSuite()
  const opened = isKept
    ? await (await import('./identity/identity-manager.ts')).openKept(choice)
    : await newIdentity(suite)
  const client = { ...options, ...opened, suite, isKept }
  return { ...client, edges: new Edges(urls, client) }
}
