// Manages a client's edges, one of which is in use at a time. Without the feature `failover`, there
// is only one.
//
// Every socket reports its outcome to `recordOutcome`. After a failure, this class finds out the
// cause (diagnosis.ts) and informs failover, which may switch to another edge with `moveTo`. The
// rest of the client follows these changes through `events`.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { sharePending } from '../../../protocol/core/base/promises.ts'
import { Listeners } from '../base/listeners.ts'
import type { EdgeStatus } from '../base/status-report.ts'
import { Edge, type EdgeClient, loadRequests } from './edge.ts'
import type { SocketOutcome } from './socket-error.ts'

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

/** What the feature `failover` adds to a client's edges. host/open-failover.ts implements it. */
export interface EdgeChooser {
  /** True once it checks the edges' health, for which it fetches their descriptions itself. */
  readonly isRunning: boolean
  /** Undefined while the client knows only one edge. */
  readonly status: readonly EdgeStatus[] | undefined
  /** The edges that are working, starting with the one in use. */
  readonly working: readonly Edge[]
  recordOutcome(edge: Edge, outcome: SocketOutcome): void
  /** Sets the edges to try when no other one responds, in order of preference. */
  setRecommended(urls: readonly string[]): void
  close(): void
}

export class Edges {
  readonly client: EdgeClient
  /** The edges that the application passed to `connect()`. */
  readonly configured: readonly Edge[]
  /** The edge in use, at which rooms are joined. */
  current: Edge
  /** Undefined without the feature `failover`. */
  failover: EdgeChooser | undefined
  readonly events = new Listeners<EdgeEvents>('edges', [
    'moved',
    'outage',
    'online',
    'accessInDoubt',
    'wrongUser',
  ])
  /** True from an `outage` event until an edge accepts a socket. */
  hasOutage = false
  readonly #diagnoses = new Map<Edge, Promise<void>>()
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
    return this.failover?.status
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

  /** Call this when an edge has accepted a socket. */
  addSocket(): void {
    this.#openSockets++
    this.events.emit('online', true, this.hasOutage)

    if (this.#awaitsReconnection) {
      this.#awaitsReconnection = false
      this.events.emit('accessInDoubt')
    }
  }

  /** Call this when an accepted socket has closed. */
  removeSocket(): void {
    this.#openSockets--
    this.events.emit('online', this.isOnline, this.hasOutage)
    this.#awaitsReconnection = true
  }

  moveTo(edge: Edge): void {
    this.current = edge
    this.events.emit('moved')
  }

  reportOutage(): void {
    this.hasOutage = true
    this.events.emit('outage')
  }

  recordOutcome(edge: Edge, outcome: SocketOutcome): void {
    if (outcome === 'accepted') {
      this.hasOutage = false
    }

    // A socket that had been accepted needs no diagnosis, because it has shown that this is an
    // edge, and that sockets get through.
    if (outcome === 'refused' || outcome === 'unanswered') {
      void sharePending(this.#diagnoses, edge, () => this.#diagnose(edge, outcome))
    }

    if (this.failover !== undefined) {
      this.failover.recordOutcome(edge, outcome)
    } else if (outcome !== 'accepted') {
      // The socket's owner gets to handle the failure first.
      queueMicrotask(() => this.reportOutage())
    }
  }

  /** Returns a promise while we are finding out why a socket to this edge has failed. */
  getDiagnosis(edge: Edge): Promise<void> | undefined {
    return this.#diagnoses.get(edge)
  }

  close(): void {
    // Pending requests reject with this reason. It must be a `WaypostError`, because their callers
    // treat any other error as a bug.
    this.#closing.abort(new WaypostError('closed', 'this Waypost is closed'))
    this.client.tokens?.close()
    this.failover?.close()
  }

  /** If this fails, we try again the next time a socket does. */
  #diagnose(edge: Edge, outcome: 'refused' | 'unanswered'): Promise<void> {
    return loadRequests()
      .then(({ diagnose }) => diagnose(edge, outcome))
      .catch(this.client.failures.reporter('diagnosing a socket'))
  }
}
