// Opens a client inside a Durable Object, which has no device and no network of its own. It is the
// counterpart of connect.ts for the *backend*, the client that acts for the application's server
// (server/member/). No page ever loads it.

import type { Feature, IdentitySecret, Waypost } from './core/api.ts'
import { disableClockWatch } from './core/base/clock.ts'
import { Failures } from './core/base/failures.ts'
import type { EdgeSockets } from './core/edge/edge-client.ts'
import { Edges } from './core/edge/edges.ts'
import { Tokens } from './core/edge/tokens.ts'
import type { Device } from './core/identity/database.ts'
import { openPersistentIdentity } from './core/identity/identity-manager.ts'
import { openSuite } from './core/identity/open-suite.ts'
import { finishStartup } from './finish-startup.ts'
import { loadFeatures } from './load-features.ts'
import { createClient } from './start-client.ts'

export {
  type Database,
  type Fence,
  IDENTITY_ROW,
  type StoredIdentity,
  wrapStorageErrors,
} from './core/identity/database.ts'
export { decodeIdentity, encodeIdentity } from './core/identity/identity-row.ts'
export type { Device, EdgeSockets }

export interface HostedOptions {
  readonly edge: URL
  readonly network: string
  /** Stands in for a browser's storage, where the identity and its data would be kept. */
  readonly device: Device
  /** Called once, when the identity is created. */
  readonly secret: IdentitySecret
  readonly features: readonly Feature[]
  readonly fetch: typeof fetch
  readonly sockets: EdgeSockets
}

export async function connectHosted(options: HostedOptions): Promise<Waypost> {
  const { edge, network, device, secret, fetch, sockets } = options

  // A client normally runs a timer to notice that its device has slept. There is no device here.
  disableClockWatch()

  const choice = { name: 'backend', secret }
  const identity = await openPersistentIdentity(choice, undefined, device)
  const parts = {
    ...identity,
    network,
    suite: await openSuite(),
    failures: new Failures(),
    isPersistent: true,
    notDirect: 'no-webrtc' as const,
    iceServers: undefined,
    traceparent: undefined,
    // The edge ignores the token of a request from its own Durable Objects. We pass a dummy,
    // because only a client with tokens registers its identity with the edge before it starts.
    tokens: new Tokens(() => 'local'),
  }

  // Unlike `connect()`, this starts no reports, because there is no device to report on.
  const edges = new Edges([edge], { ...parts, fetch, sockets })
  const mayHaveUser = true
  const features = await loadFeatures(options.features, mayHaveUser)
  const client = createClient({ ...parts, edges }, features)
  await finishStartup(client)

  return client.api
}
