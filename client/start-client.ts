// Creates a client from its parts and its features. A page's first script (connect.ts) downloads
// this module, and with it the whole core.

import type { ConnectOptions } from './core/api.ts'
import { type LoadOptions, loadCode } from './core/base/lazy-code.ts'
import { missingFeatureError } from './core/base/missing-feature.ts'
import { WaypostClient } from './core/client.ts'
import type { ClientParts, FirstParts } from './core/client-parts.ts'
import type { Edge } from './core/edge/edge.ts'
import { loadRequestCode } from './core/edge/edge-server.ts'
import { Edges } from './core/edge/edges.ts'
import { loadWebRtc } from './core/webrtc/load.ts'
import { type FeatureCode, type LoadedFeatures, loadUserChecks } from './load-features.ts'

const loadDebugLog = () => loadCode(() => import('./core/debug-log.ts'))
const loadReports = (options: LoadOptions) =>
  loadCode<FeatureCode>(() => import('./reports.ts'), options)

/** What connect.ts has prepared while this module was downloading. */
export interface Handover {
  readonly parts: FirstParts
  readonly urls: readonly URL[]
  readonly firstEdge: Edge
}

/** Resolves when the client may be handed to the application. */
export async function startClient(
  { parts, urls, firstEdge }: Handover,
  features: LoadedFeatures,
  options: ConnectOptions,
): Promise<WaypostClient> {
  const { debug, signal } = options
  if (urls.length > 1 && !features.names.includes('failover')) {
    throw missingFeatureError('connect: a list of edges', 'failover')
  }

  for (const code of features.code) {
    code.checkEdges?.(urls)
  }

  const iceServers =
    options.iceServers && (await loadWebRtc()).checkedIceServers(options.iceServers)
  signal?.throwIfAborted()

  const edges = new Edges(urls, parts, firstEdge)
  const client = createClient({ ...parts, edges, iceServers }, features)
  startBackgroundWork(client)

  if (debug) {
    const { startDebugLog } = await loadDebugLog()
    startDebugLog(client, debug)
  }

  if (parts.isPersistent) {
    for (const code of features.code) {
      await code.finishStartup?.(client, signal)
    }
  }

  return client
}

/** All features are open when this returns, so none of them can miss a message. */
export function createClient(parts: ClientParts, features: LoadedFeatures): WaypostClient {
  const client = new WaypostClient(parts, {
    chosen: features.names,
    async openUsers(waypost) {
      const code = await loadUserChecks()
      code.open?.(waypost)
    },
  })

  for (const code of features.code) {
    code.open?.(client.api)
  }

  return client
}

/**
 * Once a socket is open, starts the client's periodic reports to the edge. It also downloads the
 * code that the client needs to recover from an outage, because the site may be unreachable by
 * then.
 */
function startBackgroundWork(client: WaypostClient): void {
  const { edges, failures } = client.parts
  const options = { retryWhile: () => !client.isClosed }

  const stopWaiting = edges.events.add('online', () => {
    stopWaiting()

    loadRequestCode(options).catch(failures.reporter('preparing for outages'))
    loadReports(options)
      .then((code) => (client.isClosed ? undefined : code.open?.(client.api)))
      .catch(failures.reporter('starting the reports'))
  })
}
