// Gives a client its parts, and opens its features. The application chooses most of those by
// importing them. The built-ins follow from the client's options instead.

import type { ClientOptions, DebugOptions, ReadyBaseWaypost } from '../core/api.ts'
import { setDeadline } from '../core/base/deadline.ts'
import { type LoadOptions, loadCode } from '../core/base/lazy-code.ts'
import type { ClientParts, LocalParts } from '../core/client-parts.ts'
import { Edges } from '../core/edge/edges.ts'
import { checkedIceServers } from '../core/webrtc/ice-servers.ts'
import { type Client, getClient } from '../runtime/client.ts'

/** On a slow phone, the code for reports would otherwise compete with the first messages. */
const REPORTS_DELAY_MS = 1_500

/** `open` is missing if its feature has been deleted from the repository. */
interface BuiltIn {
  /** Called before the client is attached. Throws if the edges' addresses are not acceptable. */
  checkEdges?(urls: readonly URL[]): void
  open?(waypost: ReadyBaseWaypost): unknown
  /** With a persistent identity, `ready` waits for this after all features have opened. */
  finishStartup?(client: Client, signal: AbortSignal): Promise<void>
}

interface Needs {
  readonly debug?: ClientOptions['debug']
  /** True if the client has a token or a persistent identity. */
  readonly mayHaveUser: boolean
  readonly failsOver?: boolean
}

const loadUserChecks = () => loadCode<BuiltIn>(() => import('./user-checks.ts'))
const loadReports = (options: LoadOptions) =>
  loadCode<BuiltIn>(() => import('./reports.ts'), options)

export async function loadBuiltIns({ mayHaveUser, failsOver, debug }: Needs): Promise<BuiltIn[]> {
  return Promise.all([
    mayHaveUser ? loadUserChecks() : {},
    failsOver ? loadFailover() : {},
    debug ? loadDebugLog(debug === true ? {} : debug) : {},
  ])
}

async function loadFailover(): Promise<BuiltIn> {
  const { checkEdges, enableFailover } = await loadCode(() => import('../core/edge/failover.ts'))
  return { checkEdges, open: (waypost) => enableFailover(getClient(waypost).parts.edges) }
}

async function loadDebugLog(options: DebugOptions): Promise<BuiltIn> {
  const { startDebugLog } = await loadCode(() => import('../runtime/debug-log.ts'))
  return { open: (waypost) => startDebugLog(getClient(waypost), options) }
}

/** Resolves when the client is ready. */
export async function startClient(
  client: Client,
  parts: LocalParts,
  urls: readonly URL[],
  builtIns: readonly BuiltIn[],
): Promise<Client> {
  const { options, api } = client
  for (const builtIn of builtIns) {
    builtIn.checkEdges?.(urls)
  }

  const iceServers = options.iceServers && checkedIceServers(options.iceServers)
  api.signal.throwIfAborted()

  const edges = new Edges(urls, parts)
  return attachClient(client, { ...parts, edges, iceServers }, builtIns, startReports)
}

/** Gives the client its parts, opens its features, and resolves when it is ready. */
export async function attachClient(
  client: Client,
  parts: ClientParts,
  builtIns: readonly BuiltIn[],
  onAttached?: (client: Client) => void,
): Promise<Client> {
  client.attach(parts, async () => {
    const userChecks = await loadUserChecks()
    userChecks.open?.(client.attachedApi)
  })
  const api = client.attachedApi

  // A feature that is enabled from now on opens by itself.
  const openers = [...client.enabledFeatures.values()]
  for (const builtIn of builtIns) {
    builtIn.open?.(api)
  }

  const featuresOpened = Promise.all(openers.map((open) => open(api)))
  onAttached?.(client)

  // A stored identity must restore its blocked peers, and enrol at the edge, before it is used.
  const checks = parts.isPersistent ? builtIns : []
  await Promise.all([
    featuresOpened,
    ...checks.map((builtIn) => builtIn.finishStartup?.(client, api.signal)),
  ])

  return client
}

/**
 * Starts the client's periodic reports to the edge once it has a room, whose socket carries them.
 */
function startReports(client: Client): void {
  const { edges, failures } = client.parts
  const options = { retryWhile: () => !client.isClosed }

  const stopWaiting = edges.events.add('online', () => {
    if (!client.peering?.connections.size) {
      return
    }

    stopWaiting()

    setDeadline({ timeoutMs: REPORTS_DELAY_MS, signal: edges.client.closed }, (reason) => {
      if (reason === 'timeout') {
        loadReports(options)
          .then((reports) => (client.isClosed ? undefined : reports.open?.(client.attachedApi)))
          .catch(failures.reporter('starting the reports'))
      }
    })
  })
}
