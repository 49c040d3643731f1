// The parts that `connect()` opens before it can create a client: the cipher suite, the identity
// and the edges. The identity is the key pair behind the client's peer id. It is *persistent* if it
// is stored on the device, and *ephemeral* if it lasts only as long as the client.

import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { IceServer } from '../../protocol/core/edge/bootstrap.ts'
import type { DeclineReason } from '../../protocol/core/wire/frame-registry.ts'
import type { ConnectOptions, Waypost } from './api.ts'
import { Failures } from './base/failures.ts'
import { loadCode } from './base/lazy-code.ts'
import type { IdentityChoice } from './base/types.ts'
import type { EarlyJoins } from './edge/early-joins.ts'
import type { EdgeSockets } from './edge/edge-client.ts'
import type { Edges } from './edge/edges.ts'
import type { TokenProvider } from './edge/token-provider.ts'
import { newIdentity } from './identity/identity.ts'
import type { Login } from './identity/login.ts'
import type { OpenIdentity } from './identity/open-identity.ts'
import { openSuite } from './identity/open-suite.ts'

export const loadIdentities = () => loadCode(() => import('./identity/identity-manager.ts'))
const loadNodeSockets = () => loadCode(() => import('./edge/node-web-socket.ts'))

export interface ClientOptions {
  readonly network: string
  /**
   * The reason why direct connections are disabled, if the platform or the application does not
   * allow them. A feature that brings its own transport, such as TCP in Node, may clear it later.
   */
  notDirect: DeclineReason | undefined
  /** The application's own ICE servers, which replace those of the edge. */
  readonly iceServers: readonly IceServer[] | undefined
  readonly traceparent: (() => string | undefined) | undefined
  readonly tokens?: TokenProvider | undefined
  /** Set if the application has passed `auth` to `connect()`. */
  readonly login?: Login | undefined
  /** The joins that `connect()` began while the core was still downloading. */
  readonly earlyJoins?: EarlyJoins
  readonly replace?: ConnectOptions['replace']
  /** Connects another client with the same edges and options, apart from these changes. */
  reconnect?(changes: object): Promise<Waypost>
}

export interface ClientParts extends Omit<OpenIdentity, 'storage'>, ClientOptions {
  /**
   * Undefined for an ephemeral identity until a feature is opened. Creating the storage that late
   * keeps its code out of the core, which every page loads.
   */
  storage?: OpenIdentity['storage']
  readonly suite: Suite
  readonly edges: Edges
  readonly failures: Failures
  /** True if the identity is stored on this device. */
  readonly isPersistent: boolean
}

/** What a page's first script (connect.ts) opens. The core, which loads later, adds the edges. */
export interface FirstParts extends Omit<ClientParts, 'edges'> {
  /** Replaces the global WebSocket in Node. */
  readonly sockets: EdgeSockets | undefined
}

/** Opens the chosen persistent identity, or creates an ephemeral one if there is no choice. */
export async function openParts(
  choice: IdentityChoice | undefined,
  options: ClientOptions,
  signal?: AbortSignal,
): Promise<FirstParts> {
  const isPersistent = choice !== undefined

  // Both the cipher suite and the code for stored identities may have to be downloaded. Doing that
  // in parallel saves a round trip.
  const [suite, manager] = await Promise.all([openSuite(), isPersistent && loadIdentities()])

  const { process } = globalThis as { process?: { getBuiltinModule?: unknown } }
  const hasNodeModules = Boolean(process?.getBuiltinModule)
  const sockets = hasNodeModules ? await loadNodeSockets() : undefined

  const opened = manager
    ? await manager.openPersistentIdentity(choice as IdentityChoice, signal)
    : await newIdentity(suite)

  return { ...options, ...opened, suite, sockets, isPersistent, failures: new Failures() }
}
