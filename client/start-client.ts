// Creates a client from its parts and its features.

import type { ConnectOptions } from './core/api.ts'
import { setDeadline } from './core/base/deadline.ts'
import { type LoadOptions, loadCode } from './core/base/lazy-code.ts'
import { missingFeatureError } from './core/base/missing-feature.ts'
import { WaypostClient } from './core/client.ts'
import type { ClientParts, LocalParts } from './core/client-parts.ts'
import { loadRequestCode as loadHttpRequestCode } from './core/edge/edge-server.ts'
import { Edges } from './core/edge/edges.ts'
import { checkedIceServers } from './core/webrtc/ice-servers.ts'
import { type FeatureCode, type LoadedFeatures, loadUserChecks } from './load-features.ts'

/** On a slow phone, the code for reports would otherwise compete with the first messages. */
const REPORTS_DELAY_MS = 1_500

const loadDebugLog = () => loadCode(() => import('./core/debug-log.ts'))
const loadReports = (options: LoadOptions) =>
  loadCode<FeatureCode>(() => import('./reports.ts'), options)

/** Resolves when the client may be handed to the application. */
export async function startClient(
  parts: LocalParts,
  urls: readonly URL[],
  features: LoadedFeatures,
  options: ConnectOptions,
): Promise<WaypostClient> {
  const { debug, signal } = options
  if (urls.length > 1 && !features.names.includes('failover')) {
    throw missingFeatureError('connect: a list of edges', 'failover')
  }

  for (const feature of features.modules) {
    feature.checkEdges?.(urls)
  }

  const iceServers = options.iceServers && checkedIceServers(options.iceServers)
  signal?.throwIfAborted()

  const edges = new Edges(urls, parts)
  const client = createClient({ ...parts, edges, iceServers }, features)
  startBackgroundWork(client)

  if (debug) {
    const { startDebugLog } = await loadDebugLog()
    startDebugLog(client, debug)
  }

  // A stored identity must restore its blocked peers, and enrol at the edge, before it is used.
  if (parts.isPersistent) {
    for (const feature of features.modules) {
      await feature.finishStartup?.(client, signal)
    }
  }

  return client
}

/** All features are open when this returns, so none of them can miss a message. */
export function createClient(parts: ClientParts, features: LoadedFeatures): WaypostClient {
  const client = new WaypostClient(parts, {
    names: features.names,
    async startVerifying(waypost) {
      const userChecks = await loadUserChecks()
      userChecks.open?.(waypost)
    },
  })

  for (const feature of features.modules) {
    feature.open?.(client.api)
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

    loadHttpRequestCode(options).catch(failures.reporter('preparing for outages'))
    setDeadline({ timeoutMs: REPORTS_DELAY_MS, signal: edges.client.closed }, (reason) => {
      if (reason === 'timeout') {
        loadReports(options)
          .then((reports) => (client.isClosed ? undefined : reports.open?.(client.api)))
          .catch(failures.reporter('starting the reports'))
      }
    })
  })
}
