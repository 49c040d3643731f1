// Opens a client inside a Durable Object, where there is no browser storage and no network. It is
// the counterpart of create-client.ts for the backend (server/member/). No page ever loads it.

import { utf8 } from '../../protocol/core/base/formats/bytes.ts'
import { identityFromRoot } from '../../protocol/core/identity/root-key.ts'
import { wipeSecrets } from '../../protocol/core/identity/storage/identity-record.ts'
import type { Waypost } from '../core/api.ts'
import { disableClockWatch } from '../core/base/clock.ts'
import { requireSubtle } from '../core/base/platform.ts'
import { Failures } from '../core/base/status-report.ts'
import type { LocalParts, ReplaceOption } from '../core/client-parts.ts'
import type { EdgeSockets } from '../core/edge/edge-client.ts'
import { Edges } from '../core/edge/edges.ts'
import { Tokens } from '../core/edge/tokens.ts'
import type { Rows } from '../core/identity/database/database.ts'
import { encryptedStorage } from '../core/identity/database/encrypted-storage.ts'
import { rootFromSecret } from '../core/identity/identity-secret.ts'
import { loadIdentity } from '../core/identity/load-identity.ts'
import type { OpenIdentity } from '../core/identity/open-identity.ts'
import { openSuite } from '../core/identity/open-suite.ts'
import { Client } from '../runtime/client.ts'
import { attachClient, loadBuiltIns } from './start-client.ts'
import { addRooms } from './with-rooms.ts'

// server/member/ needs these to implement `Rows` on top of the Durable Object's storage.
export { type Fence, wrapStorageErrors } from '../core/identity/database/database.ts'
export type { EdgeSockets, Rows }

const STORAGE_KEY_LABEL = utf8('waypost/1 hosted storage key')

export interface HostedOptions {
  readonly edge: URL
  readonly network: string
  /** Stores the client's encrypted data, as IndexedDB does in a browser. */
  readonly rows: Rows
  /** Yields the identity, and the key that encrypts `rows`. Neither is stored. */
  readonly secret: Uint8Array
  readonly replace: ReplaceOption | undefined
  /** `fetch` and `sockets` call the edge directly, instead of going through the network. */
  readonly fetch: typeof fetch
  readonly sockets: EdgeSockets
}

/** The client starts when its `ready` is awaited, and tries only once. */
export function createHostedClient(options: HostedOptions): Waypost {
  const start = (client: Client) => startHosted(client, options)
  return addRooms(new Client({ edge: options.edge.href }, start).api)
}

async function startHosted(client: Client, options: HostedOptions): Promise<Client> {
  const { edge, network, rows, secret, replace, fetch, sockets } = options

  // A client normally runs a timer to notice that its computer has slept, which cannot happen here.
  disableClockWatch()

  const parts: LocalParts = {
    ...(await openIdentity(secret, rows)),
    network,
    replace,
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
  const builtIns = await loadBuiltIns({ mayHaveUser: true })

  // Unlike `startClient`, this starts no reports about the quality of the client's connections.
  return attachClient(client, { ...parts, edges, iceServers: undefined }, builtIns)
}

async function openIdentity(secret: Uint8Array, rows: Rows): Promise<OpenIdentity> {
  const suite = await openSuite()
  const root = await rootFromSecret(suite.hash, () => secret)
  const storageKey = await suite.hash.hmac(root, STORAGE_KEY_LABEL)
  const secrets = { root, storageKey, isOriginal: false }

  try {
    const cryptography = { suite, subtle: requireSubtle('identities') }
    const storage = await encryptedStorage(cryptography, storageKey, rows)
    const signer = await identityFromRoot(suite, root)
    const loaded = await loadIdentity(suite, { storage, secrets, signer }, [])

    return { ...loaded, release: () => storage.close() }
  } finally {
    wipeSecrets(secrets)
  }
}
