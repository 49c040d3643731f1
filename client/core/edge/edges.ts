// Manages a client's edges, one of which is in use at a time. Without the feature `failover`, there
// is only one.
//
// Every socket reports its outcome to `recordOutcome`. After a failure, this class starts a
// diagnosis (diagnosis.ts) and informs failover (failover.ts), which may switch to another edge
// with `moveTo`. The rest of the client follows these changes through `events`.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { Listeners } from '../base/listeners.ts'
import type { EdgeStatus } from '../base/types.ts'
import { Edge, type EdgeClient, loadRequests } from './edge.ts'
import type { Failover, SocketOutcome } from './failover.ts'

export interface EdgeEvents {
  /** The client has switched to another edge. */
  moved(): void
  /** A socket has failed, and none of the configured edges is known to work. */
  outage(): void
  /**
   * A configured edge has refused a socket, because the token is not for the user who owns this
   * identity.
   */
  wrongUser(): void
  /**
   * A socket has opened or closed. `hadFailed` is true if there was an outage before this event.
   */
  online(isOnline: boolean, hadFailed: boolean): void
  /**
   * The user's access rights may have changed without our noticing. This is emitted when a socket
   * opens after one had closed, and when the edge demands that a socket prove its access again at
   * once.
   */
  accessInDoubt(): void
}

export interface FailoverStarter {
  /**
   * Resolves to undefined if there is no edge to fail over to. In that case, we look for one again
   * after the next failure or recommendation.
   */
  start(): Promise<Failover | undefined>
  /**
   * Starts failover during an outage in which no other edge was known so far. Call this after
   * setting `recommended`.
   */
  retry(): Promise<void>
}

export class Edges {
  readonly client: EdgeClient
  /** The edges that the application passed to `connect()`. */
  readonly configured: readonly Edge[]
  /** The edge in use, at which rooms are joined. */
  current: Edge
  /** Undefined until failover has started. */
  failover: Failover | undefined
  /** Set by the feature `failover`. Without it, there is nothing to fail over to. */
  starter: FailoverStarter | undefined

  // host/edge-directory.ts sets these two when peers recommend other edges.
  /** The recommended URLs, in order of preference. They are used when no other edge responds. */
  recommended: readonly string[] = []
  /** What `status` returns until failover has started. */
  initialStatus: readonly EdgeStatus[] | undefined

  readonly events = new Listeners<EdgeEvents>('edges', [
    'moved',
    'outage',
    'online',
    'accessInDoubt',
    'wrongUser',
  ])
  /** True from an `outage` event until an edge accepts a socket. */
  hasOutage = false
  #openSockets = 0
  /** True if the latest change was that a socket closed. */
  #awaitsReconnection = false
  readonly #closing = new AbortController()

  /**
   * `first` is the edge of the first URL, if `connect()` has already created it to join a room
   * while the client was loading.
   */
  constructor(urls: readonly URL[], client: EdgeClient, first?: Edge) {
    this.client = { ...client, closed: this.#closing.signal }
    this.configured = urls.map((url) => (url === first?.url ? first : new Edge(url, this.client)))
    this.current = this.configured[0] as Edge

    // If `first` was given, it was created before our `closed` signal existed, so we update its
    // `client`.
    this.current.client = this.client
  }

  /** Undefined while the client knows only one edge. */
  get status(): readonly EdgeStatus[] | undefined {
    return this.failover?.status ?? this.initialStatus
  }

  /**
   * The client remembers when the application's `token()` callback or an edge has refused the user.
   * This forgets that, so that background work tries again. The user may have signed in since.
   */
  forgetRefusal(): void {
    this.client.tokens?.forgetRefusal()
    for (const edge of [this.current, ...this.configured]) {
      edge.denials.clear()
    }
  }

  /** True while a socket to an edge is open. */
  get isOnline(): boolean {
    return this.#openSockets > 0
  }

  /** Counts a socket that an edge has accepted, or an accepted socket that has closed. */
  countSocket(isOpen: boolean): void {
    this.#openSockets += isOpen ? 1 : -1
    this.events.emit('online', this.isOnline, this.hasOutage)

    const hasReconnected = isOpen && this.#awaitsReconnection
    this.#awaitsReconnection = !isOpen

    if (hasReconnected) {
      this.events.emit('accessInDoubt')
    }
  }

  moveTo(edge: Edge): void {
    this.current = edge
    this.events.emit('moved')
  }

  reportOutage(): void {
    this.hasOutage = true
    this.events.emit('outage')
  }

  /**
   * Records the outcome of a socket, and starts diagnosis and failover if it failed. `isSilent`
   * means that the edge sent nothing, or stopped answering pings.
   */
  recordOutcome(edge: Edge, outcome: SocketOutcome, isSilent = false): void {
    if (outcome === 'accepted') {
      this.hasOutage = false
    } else {
      this.#diagnose(edge, outcome, isSilent)
    }

    if (this.failover !== undefined) {
      return this.failover.recordOutcome(edge, outcome, isSilent)
    }

    if (outcome === 'accepted') {
      // The edge's description lists fallback edges. Fetching it stores that list on this device,
      // for a later outage. If the request fails, `edge.problem` records the error.
      if (this.client.isPersistent) {
        edge.fetchInfo().catch(() => {})
      }

      return
    }

    // A socket has failed before failover has started. Without another edge, this is an outage.
    void Promise.resolve(this.starter?.start()).then((failover) => {
      if (failover === undefined) {
        this.reportOutage()
      } else {
        failover.recordOutcome(edge, outcome, isSilent)
      }
    })
  }

  close(): void {
    // Pending requests reject with this reason. It must be a `WaypostError`, because their callers
    // treat any other error as a bug.
    this.#closing.abort(new WaypostError('closed', 'this Waypost is closed'))
    this.client.tokens?.close()
    this.failover?.close()
  }

  /** Finds out why a socket has failed, unless that is already under way for this edge. */
  #diagnose(edge: Edge, outcome: SocketOutcome, isSilent: boolean): void {
    const wasAccepted = outcome === 'lost'

    edge.diagnosis ??= loadRequests()
      .then(({ diagnose }) => diagnose(edge, wasAccepted, isSilent))
      // We diagnose again the next time a socket fails.
      .catch(this.client.failures.reporter('diagnosing a socket'))
      .then(() => {
        edge.diagnosis = undefined
      })
  }
}
