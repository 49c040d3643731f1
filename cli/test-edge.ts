// `waypost/test`: a complete edge for an application's tests, with an adjustable clock and a
// simulation of Cloudflare's billing meters.

import type { Controls } from '../protocol/core/testing/controls.ts'
import { newSecret } from './dev-vars.ts'
import type { LaunchOptions } from './local-edge/edge-build.ts'
import { startMiniflareEdge } from './local-edge/miniflare-edge.ts'

export type { CloudOptions, RequestRecord } from '../protocol/core/testing/controls.ts'
export type { Meters, Usage } from '../protocol/core/testing/ledger.ts'
export type { LaunchOptions as EdgeOptions }

/** A running edge for tests, as returned by `startEdge()`. */
export interface TestEdge extends Controls, AsyncDisposable {
  /**
   * The URL for `createClient()`, in Node or in a browser. Each read returns a new URL for the same
   * edge, so read it once per client. `setOnline` uses these URLs to tell clients apart. In the
   * production-like mode, each URL also has its own IP address.
   */
  readonly url: string
  /**
   * Returns a new URL whose requests come from this IP address. `cf` replaces fields of
   * `request.cf`, such as `country` or `asn`.
   *
   * @example
   * const visitor = createClient({ edge: edge.urlFrom('203.0.113.7', { country: 'NZ' }) })
   */
  urlFrom(address: string, cf?: Readonly<Record<string, unknown>>): string
  /**
   * Disconnects a client from the edge, or lets it reconnect. Direct connections between browsers
   * stay open.
   *
   * @example
   * edge.setOnline(waypost, false)
   * const sending = chat.send('Written offline')
   * edge.setOnline(waypost, true)
   * await sending
   */
  setOnline(waypost: { status(): { readonly edge: string } }, online: boolean): void
  /**
   * Stops the edge. An `await using` declaration does this for you.
   *
   * @example
   * await edge.close()
   */
  close(): Promise<void>
}

/**
 * Starts an edge with empty storage. It needs a recent `wrangler` or `miniflare` among the
 * application's development dependencies.
 *
 * @example
 * await using edge = await startEdge({ cloud: true })
 * await using waypost = createClient({ edge: edge.url })
 * await waypost.room('lobby').ready
 * console.log((await edge.meters()).objectRequests)
 */
export async function startEdge(options: LaunchOptions = {}): Promise<TestEdge> {
  const vars = {
    PASS_SECRET: newSecret(),
    // No STUN servers are configured, so that tests run without internet access.
    ICE_SERVERS: '[]',
    // The production-like mode keeps the defaults of a deployment. In the plain mode, all clients
    // share one IP address, so its allowance of free passes is raised.
    ...(!options.cloud && { NETWORK_VIEW: 'open', FREE_PASSES_PER_HOUR: 1_000_000 }),
    ...options.vars,
  }

  const { gateway, controls, close } = await startMiniflareEdge({ ...options, vars })
  return {
    ...controls,
    get url() {
      return gateway.newUrl()
    },
    urlFrom: (address, cf) => gateway.newUrl(address, cf),
    setOnline: (waypost, online) => gateway.setOnline(waypost.status().edge, online),
    close,
    [Symbol.asyncDispose]: close,
  }
}
