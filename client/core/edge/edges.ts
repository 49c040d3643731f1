// Manages a client's edges, one of which is in use at a time. Unless the option `edge` is a list,
// there is only one.
//
// Every socket reports to `addSocket` when it is accepted, and to `recordOutcome` when it fails.
// This class then finds out the cause (edge-info.ts) and informs failover, which may switch to
// another edge with `moveTo`. The rest of the client follows these changes through `events`.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { sharePending } from '../../../protocol/core/base/promises.ts'
import { Listeners } from '../base/listeners.ts'
import type { EdgeStatus } from '../base/status-report.ts'
import { Edge } from './edge.ts'
import type { EdgeClient } from './edge-client.ts'
import { diagnose } from './edge-info.ts'
import type { FailedOutcome, SocketOutcome } from './socket-error.ts'

export interface EdgeEvents {
  /** The client has switched to another edge. */
  moved(): void
  /** A socket has failed, and none of the configured edges is known to work. */
  outage(): void
  /**
   * A configured edge has refused a socket for a reason that applies to the whole client, which
   * must close with this error.
   */
  clientRefused(error: WaypostError): void
  /**
   * Emitted whenever any socket opens or closes, even if `isOnline` has not changed. `hadOutage` is
   * true if an outage was in progress until this event.
   */
  online(isOnline: boolean, hadOutage: boolean): void
  /**
   * The user's access rights may have changed without our noticing. This is emitted when a socket
   * opens after one was lost or all had closed, and when the edge demands that a socket prove its
   * access again at once.
   */
  accessInDoubt(): void
}

/** What failover adds to a client's edges. failover.ts implements it. */
export interface EdgeFailover {
  /** True once it has begun to check the health of the edges. */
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
  /** The client's settings and services, which all of its edges share. */
  readonly client: EdgeClient
  /** The edges that the application passed to `createClient()`. */
  readonly configured: readonly Edge[]
  /** The edge in use, at which rooms are joined. */
  current: Edge
  /** Undefined unless the option `edge` is a list. */
  failover: EdgeFailover | undefined
  readonly events = new Listeners<EdgeEvents>('edges', [
    'moved',
    'outage',
    'online',
    'accessInDoubt',
    'clientRefused',
  ])
  /** True from an `outage` event until an edge accepts a socket. */
  hasOutage = false
  /** Set if missing code has kept a socket from connecting since one was last accepted. */
  loadError: WaypostError | undefined
  readonly #diagnoses = new Map<Edge, Promise<void>>()
  #openSockets = 0
  /** True if we may have missed a revocation since a socket last opened. */
  #awaitsReconnection = false
  readonly #closing = new AbortController()

  constructor(urls: readonly URL[], client: EdgeClient) {
    this.client = { ...client, closed: this.#closing.signal }

    const [firstUrl, ...otherUrls] = urls
    this.current = new Edge(firstUrl as URL, this.client)
    this.configured = [this.current, ...otherUrls.map((url) => new Edge(url, this.client))]
  }

  /** Undefined while the client knows only one edge. */
  get status(): readonly EdgeStatus[] | undefined {
    return this.failover?.status
  }

  /**
   * The client remembers when the application's `token()` callback or an edge has denied the user
   * access. Call this when the user may have signed in since, so that background work tries again.
   */
  forgetDenials(): void {
    this.client.tokens?.forgetDenials()
    for (const edge of [this.current, ...this.configured]) {
      edge.deniedWork.clear()
    }
  }

  /** True while a socket to an edge is open. */
  get isOnline(): boolean {
    return this.#openSockets > 0
  }

  /** Call this when an edge has accepted a socket. */
  addSocket(edge: Edge): void {
    this.#openSockets++
    this.loadError = undefined
    this.events.emit('online', true, this.hasOutage)

    if (this.#awaitsReconnection) {
      this.#awaitsReconnection = false
      this.events.emit('accessInDoubt')
    }

    this.hasOutage = false
    this.failover?.recordOutcome(edge, 'accepted')
  }

  /** Call this when an accepted socket has closed. `wasLeft` is true if its owner has closed it. */
  removeSocket(wasLeft: boolean): void {
    this.#openSockets--
    this.events.emit('online', this.isOnline, this.hasOutage)

    // A socket that stays open hears of a revocation, unless a network failure has hit it too.
    this.#awaitsReconnection ||= !wasLeft || !this.isOnline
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
   * Call this when a socket has failed. It is `refused` or `unanswered` if the edge had not
   * accepted it yet, and otherwise `lost` or `silent`.
   */
  recordOutcome(edge: Edge, outcome: FailedOutcome): void {
    // A socket that had been accepted needs no diagnosis, because it has shown that this is an
    // edge, and that sockets get through.
    if (outcome === 'refused' || outcome === 'unanswered') {
      const onFailure = this.client.failures.reporter('diagnosing a socket')
      void sharePending(this.#diagnoses, edge, () => diagnose(edge, outcome).catch(onFailure))
    }

    if (this.failover !== undefined) {
      this.failover.recordOutcome(edge, outcome)
    } else {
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
}
