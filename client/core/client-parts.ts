// What a client is made of, and how it opens the parts that need no edge.

import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { IceServer } from '../../protocol/core/edge/bootstrap.ts'
import type { DeclineReason } from '../../protocol/core/wire/frame-registry.ts'
import type { ClientOptions, ReadyBaseWaypost } from './api.ts'
import { loadCode } from './base/lazy-code.ts'
import { Failures } from './base/status-report.ts'
import type { EdgeSockets, TokenProvider } from './edge/edge-client.ts'
import type { Edges } from './edge/edges.ts'
import { newIdentity } from './identity/identity.ts'
import type { IdentityChoice, IdentityInUse, Login } from './identity/open-identity.ts'
import { openSuite } from './identity/open-suite.ts'
import type { Storage } from './identity/storage.ts'

export const loadIdentities = () => loadCode(() => import('./identity/identity-manager.ts'))
const loadNodeSockets = () => loadCode(() => import('./edge/node-web-socket.ts'))

/** What follows from the application's call of `createClient()`. */
export interface ClientSettings {
  readonly network: string
  /**
   * Set if the platform or the application allows no direct connections. A feature that brings its
   * own transport, such as TCP in Node, may clear it later.
   */
  directDisabledReason: DeclineReason | undefined
  /** Returns the application's current trace (W3C Trace Context), to which the edge adds spans. */
  readonly traceparent?: (() => string | undefined) | undefined
  /** Supplies access tokens for the edge. Set if the application has passed `token` or `auth`. */
  readonly tokens?: TokenProvider | undefined
  /** Set if the application has passed `auth`. */
  readonly login?: Login | undefined
  readonly replace?: ReplaceOption | undefined
  /** Starts a second client, with the same options apart from the overrides. It tries only once. */
  connectAgain?(overrides: { [name in keyof ClientOptions]?: unknown }): Promise<ReadyBaseWaypost>
}

/** The option `replace` of `createClient()`. */
export interface ReplaceOption {
  /** Asks the edge to let this identity take the place of the user's former one. */
  readonly identity?: boolean
  /** What the new identity leaves at the edge for the user's other devices. */
  readonly note?: Uint8Array
}

/** The parts that do not depend on an edge. */
export interface LocalParts extends ClientSettings, IdentityInUse {
  /** True if the identity is stored on this device. */
  readonly isPersistent: boolean
  /**
   * The identity's storage. For an ephemeral identity, the code that first needs one creates it in
   * memory, so that other pages do not download that implementation.
   */
  storage?: Storage
  /** The cryptographic algorithms. */
  readonly suite: Suite
  /** Replaces the global WebSocket in Node. */
  readonly sockets?: EdgeSockets | undefined
  /** Counts the errors of background work, for `status()`. */
  readonly failures: Failures
}

export interface ClientParts extends LocalParts {
  readonly edges: Edges
  /** The application's own ICE servers, which replace those of the edge. */
  readonly iceServers: readonly IceServer[] | undefined
}

/** Opens the chosen persistent identity, or creates an ephemeral one if there is no choice. */
export async function openParts(
  choice: IdentityChoice | undefined,
  options: ClientSettings,
  signal?: AbortSignal,
): Promise<LocalParts> {
  const isPersistent = choice !== undefined
  const [suite, openIdentity] = await Promise.all([
    openSuite(),
    isPersistent ? loadIdentityOpener(choice, signal) : newIdentity,
  ])

  const { process } = globalThis as { process?: { getBuiltinModule?: unknown } }
  const hasNodeModules = Boolean(process?.getBuiltinModule)
  const sockets = hasNodeModules ? await loadNodeSockets() : undefined

  const opened = await openIdentity(suite)
  return { ...options, ...opened, suite, sockets, isPersistent, failures: new Failures() }
}

/** Downloads the code for stored identities, and returns a function that opens the chosen one. */
async function loadIdentityOpener(choice: IdentityChoice, signal: AbortSignal | undefined) {
  const { openPersistentIdentity } = await loadIdentities()
  return () => openPersistentIdentity(choice, signal)
}
