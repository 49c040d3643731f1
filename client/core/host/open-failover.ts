// Sets up failover, with which a client switches to another edge when its own fails. It loads if
// the option `edge` is a list.
//
// Failover runs health checks, which are pointless while there is only one edge. So it starts at
// once only if the application has configured several. Otherwise, we look for other edges whenever
// a socket fails, and when peers recommend some during an outage.

import { EDGES_MAX } from '../../../protocol/core/failover/limits.ts'
import type { Waypost } from '../api.ts'
import type { EdgeStatus } from '../base/status-report.ts'
import { getClient } from '../client.ts'
import type { Edge } from '../edge/edge.ts'
import type { EdgeFailover, Edges } from '../edge/edges.ts'
import { type Failover, openFailover } from '../edge/failover.ts'
import type { SocketOutcome } from '../edge/socket-error.ts'

/** Runs before a client with a list of edges is created. */
export function checkEdges(urls: readonly URL[]): void {
  const hasDuplicates = new Set(urls.map(({ href }) => href)).size < urls.length
  if (urls.length > EDGES_MAX || hasDuplicates) {
    throw new RangeError(`createClient: there must be at most ${EDGES_MAX} edges, all different`)
  }
}

/** Runs once the client has been created. */
export function open(waypost: Waypost): void {
  enableFailover(getClient(waypost).parts.edges)
}

/** Installs the feature on a set of edges, which need not belong to a whole client. */
export function enableFailover(edges: Edges): void {
  edges.failover = new LazyFailover(edges)
}

/** Stands in for the real `Failover` until another edge is known, and then forwards to it. */
class LazyFailover implements EdgeFailover {
  readonly #edges: Edges
  /** The URLs that peers recommend, without those of the configured edges. */
  #recommended: readonly string[] = []
  /** Set during an attempt to start. If that finds no other edge, we are idle again afterwards. */
  #starting: Promise<Failover | undefined> | undefined
  /** Set for good once an attempt has succeeded. */
  #running: Failover | undefined

  constructor(edges: Edges) {
    this.#edges = edges

    if (edges.configured.length > 1) {
      void this.#start()
    }
  }

  get isRunning(): boolean {
    return this.#running !== undefined
  }

  get status(): readonly EdgeStatus[] | undefined {
    if (this.#running !== undefined) {
      return this.#running.status
    }

    if (this.#recommended.length === 0) {
      return undefined
    }

    const others = this.#recommended.map(
      (url): EdgeStatus => ({ url, state: 'untried', inUse: false, discovered: true }),
    )
    const url = this.#edges.current.url.href
    return [{ url, state: 'healthy', inUse: true, discovered: false }, ...others]
  }

  get working(): readonly Edge[] {
    return this.#running?.working ?? [this.#edges.current]
  }

  recordOutcome(edge: Edge, outcome: SocketOutcome): void {
    if (this.#running !== undefined) {
      this.#running.recordOutcome(edge, outcome)
    } else if (outcome !== 'accepted') {
      void this.#startAfterFailure(edge, outcome)
    }
  }

  setRecommended(urls: readonly string[]): void {
    const configuredUrls = this.#edges.configured.map(({ url }) => url.href)
    this.#recommended = urls.filter((url) => !configuredUrls.includes(url))
    this.#running?.setRecommended(urls)

    if (this.#recommended.length > 0) {
      void this.#startIfOutage()
    }
  }

  /** A failover that is still starting is closed by `#attemptStart`. */
  close(): void {
    this.#running?.close()
  }

  async #startAfterFailure(edge: Edge, outcome: SocketOutcome): Promise<void> {
    const failover = await this.#start()
    if (failover === undefined) {
      this.#edges.reportOutage()
    } else {
      failover.recordOutcome(edge, outcome)
    }
  }

  /** A socket may have failed before the recommendations came, when there was no other edge. */
  async #startIfOutage(): Promise<void> {
    // An attempt that is under way may have missed the new list, so we wait for it and try again.
    await this.#starting

    if (this.#edges.hasOutage) {
      await this.#start()
    }
  }

  /** Resolves to undefined if no other edge is known, or on an error. A later call tries again. */
  #start(): Promise<Failover | undefined> {
    if (this.#running !== undefined) {
      return Promise.resolve(this.#running)
    }

    this.#starting ??= this.#attemptStart()
    return this.#starting
  }

  async #attemptStart(): Promise<Failover | undefined> {
    const { failures, closed: clientClosed } = this.#edges.client
    const reportFailure = failures.reporter('starting failover')

    try {
      const failover = await openFailover(this.#edges, () => this.#recommended)
      if (clientClosed?.aborted) {
        failover?.close()
      } else {
        this.#running = failover
      }

      return failover
    } catch (error) {
      reportFailure(error)
      return undefined
    } finally {
      this.#starting = undefined
    }
  }
}
