// Opens a client inside a Durable Object, where there is no browser storage and no network. It is
// the counterpart of connect.ts for the *backend*, the client that acts for the application's
// server (server/member/). No page ever loads it.

import type { Feature, IdentitySecret, Waypost } from './core/api.ts'
import { disableClockWatch } from './core/base/clock-watch.ts'
import { Failures } from './core/base/failures.ts'
import type { EarlyParts } from './core/client-parts.ts'
import type { EdgeSockets } from './core/edge/edge-client.ts'
import { Edges } from './core/edge/edges.ts'
import { Tokens } from './core/edge/tokens.ts'
import type { Device } from './core/identity/database.ts'
import { openPersistentIdentity } from './core/identity/identity-manager.ts'
import { openSuite } from './core/identity/open-suite.ts'
import { finishStartup } from './finish-startup.ts'
import { loadFeatures } from './load-features.ts'
import { createClient } from './start-client.ts'

// server/member/ needs these to implement `Device` on top of the Durable Object's storage.
export {
  type Database,
  type Fence,
  IDENTITY_ROW,
  type StoredIdentity,
  wrapStorageErrors,
} from './core/identity/database.ts'
export { decodeIdentity, encodeIdentity } from './core/identity/identity-row.ts'
export type { Device, EdgeSockets }

/** The name under which the backend's identity is stored. */
const IDENTITY_NAME = 'backend'

export interface HostedOptions {
  readonly edge: URL
  readonly network: string
  /** Stores the identity and its data, as IndexedDB does in a browser. */
  readonly device: Device
  /** Called once, when the identity is created. */
  readonly secret: IdentitySecret
  readonly features: readonly Feature[]
  /** `fetch` and `sockets` call the edge directly, instead of going through the network. */
  readonly fetch: typeof fetch
  readonly sockets: EdgeSockets
}

export async function connectHosted(options: HostedOptions): Promise<Waypost> {
  const { edge, network, device, secret, fetch, sockets } = options

  // A client normally runs a timer to notice that its computer has slept, which cannot happen here.
  disableClockWatch()

  const neverAborted = new AbortController().signal
  const opened = await openPersistentIdentity({ name: IDENTITY_NAME, secret }, neverAborted, device)
  const parts: EarlyParts = {
    ...opened,
    network,
    suite: await openSuite(),
    failures: new Failures(),
    isPersistent: true,
    directDisabledReason: 'no-webrtc',
    // The edge ignores the token of a request from its own Durable Objects. We pass a dummy,
    // because only a client with tokens registers its identity with the edge before it starts.
    tokens: new Tokens(() => 'local'),
  }
  const edges = new Edges([edge], { ...parts, fetch, sockets })

  // The backend has a user id of its own, so it needs the code that enrols and checks users.
  const mayHaveUser = true
  const features = await loadFeatures(options.features, mayHaveUser)

  // Unlike `connect()`, this starts no reports about the quality of the client's connections.
  const client = createClient({ ...parts, edges, iceServers: undefined }, features)
  await finishStartup(client)

  return client.api
}
