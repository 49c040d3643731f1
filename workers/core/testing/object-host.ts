// The class that workerd runs for every Durable Object in the simulated Cloudflare (platform.ts).
// An `ObjectHost` creates an instance of the edge's real class, forwards every event to it, and
// bills that work. The object's usage and alarm are in an `ObjectRecord`, which outlives the host.

import { DurableObject } from 'cloudflare:workers'
import { SOCKET_HEADER } from '../../../protocol/core/testing/controls.ts'
import {
  CALL_HEADER,
  callsInProgress,
  count,
  getOrCreateRecord,
  invocations,
  newInvocation,
  type ObjectRecord,
  throwIfAtLimit,
} from './accounting.ts'
import { clock } from './clock.ts'
import { intercept, limitStorage } from './limits.ts'
import { meterStorage } from './storage.ts'

type Instance = Readonly<Record<string, ((...args: readonly unknown[]) => unknown) | undefined>>
export type ObjectClass = new (ctx: DurableObjectState, env: object) => Instance

let assumedPingAtMs = 0

/**
 * Makes every socket count as having pinged at this time. Real clients would keep pinging during
 * the time that a test skips.
 */
export function assumePingsAt(atMs: number): void {
  assumedPingAtMs = atMs
}

/** The class and settings with which the current deployment creates an object. */
export interface ObjectCode {
  readonly className: string
  readonly binding: string
  readonly Class: ObjectClass
  readonly env: object
  readonly version: number
}

export class ObjectHost extends DurableObject {
  readonly #record: ObjectRecord
  readonly #instance: Instance

  constructor(ctx: DurableObjectState, { className, binding, Class, env, version }: ObjectCode) {
    super(ctx, {})
    const record = getOrCreateRecord(className, binding, ctx.id)
    record.markStarted(version)
    count('wakeUps', record.label)

    limitStorage(ctx.storage)
    meterStorage(ctx.storage, record, createCommitGuard(ctx))
    watchContext(ctx, record)

    this.#record = record
    this.#instance = invocations.run(
      newInvocation(`${record.label}.constructor`, record),
      () => new Class(ctx, env),
    )
  }

  invoke(callId: string, method: string, args: readonly unknown[]): Promise<unknown> {
    if (this.#instance[method] === undefined) {
      throw new TypeError(`The RPC receiver does not implement the method "${method}".`)
    }

    return this.#dispatch(method, args, callId)
  }

  override async fetch(request: Request): Promise<Response> {
    const callId = request.headers.get(CALL_HEADER)
    const response = (await this.#dispatch('fetch', [request], callId)) as Response

    if (response.webSocket) {
      response.headers.set(SOCKET_HEADER, `${this.ctx.id}`)
    }

    return response
  }

  override async webSocketMessage(...args: unknown[]): Promise<void> {
    throwIfAtLimit('objectRequests', 'objectGbSeconds')
    count('socketMessages', this.#record.label)
    await this.#dispatch('webSocketMessage', args)
  }

  override async webSocketClose(...args: unknown[]): Promise<void> {
    await this.#dispatch('webSocketClose', args)
  }

  override async webSocketError(...args: unknown[]): Promise<void> {
    await this.#dispatch('webSocketError', args)
  }

  override async alarm(...args: unknown[]): Promise<void> {
    // After the clock has jumped, `runDueAlarm` runs alarms early, but workerd may still fire its
    // own. If our record shows no alarm, this one has already run or been deleted.
    if (this.#record.alarm !== 'none') {
      await this.#runAlarmHandler(args)
    }
  }

  async #runAlarmHandler(args: readonly unknown[]): Promise<void> {
    const record = this.#record
    record.alarm = 'none'

    // An alarm counts as a call, so that the clock does not jump to a timeout of its handler.
    const callId = `alarm of ${this.ctx.id}`
    callsInProgress.set(callId, newInvocation(`${record.label}.alarm`, record))

    try {
      throwIfAtLimit('objectRequests', 'objectGbSeconds')
      count('alarms', record.label)
      await this.#dispatch('alarm', args, callId)
    } catch (error) {
      // Unless the handler has set a new alarm, workerd retries at a time that only it knows.
      if (record.alarm === 'none') {
        record.alarm = 'unknown'
      }

      throw error
    } finally {
      callsInProgress.delete(callId)
    }
  }

  /**
   * Runs an alarm that became due because the clock jumped. workerd's own alarm is unaware of the
   * jump, and would fire later.
   */
  async runDueAlarm(): Promise<void> {
    if (this.#record.alarmDueAtMs > Date.now()) {
      return
    }

    void this.ctx.storage.deleteAlarm()
    await this.#runAlarmHandler([])
  }

  reset(): void {
    this.ctx.abort('Durable Object reset because its code was updated.')
  }

  /** Passes an event to the real object, and bills it as awake until the event has been handled. */
  async #dispatch(
    method: string,
    args: readonly unknown[],
    callId?: string | null,
  ): Promise<unknown> {
    // A socket's events are no calls, but they too reach the object through a Worker.
    const record = this.#record
    const invocation =
      callsInProgress.get(callId ?? '') ??
      newInvocation(`${record.label}.${method}`, record, [], ['Worker'])

    record.newestStack = invocation.stack
    const release = record.keepAwake()

    try {
      return await invocations.run(invocation, () => this.#instance[method]?.(...args))
    } finally {
      release()
    }
  }
}

/**
 * Returns a function that makes an eviction wait until the object's writes are committed.
 *
 * workerd commits a moment after a write, and discards the write if it evicts the object first.
 * Cloudflare waits ten seconds before it evicts, but our clock can skip those within that moment.
 */
function createCommitGuard(ctx: DurableObjectState): () => void {
  // This is workerd's own method. The one that `watchContext` installs would bill the wait.
  const waitUntil = ctx.waitUntil.bind(ctx)

  // A failed commit resets the object, which its callers notice.
  return () => waitUntil(Promise.allSettled([ctx.storage.sync()]))
}

function watchContext(ctx: DurableObjectState, record: ObjectRecord): void {
  // Background work keeps the object awake.
  intercept(ctx, 'waitUntil', (waitUntil, work: unknown) => {
    const release = record.keepAwake()
    return waitUntil(Promise.resolve(work).finally(release))
  })

  // Pings never reach the object but are billed, so the platform must be able to recognize them.
  intercept(ctx, 'setWebSocketAutoResponse', (set, pair?: WebSocketRequestResponsePair) => {
    record.pingText = pair?.request
    set(pair)
  })

  // The time of a socket's last ping is reported on the test's clock.
  intercept(ctx, 'getWebSocketAutoResponseTimestamp', (get, socket: WebSocket) => {
    const pingedAt = get(socket) as Date | null
    const atMs = Math.max(pingedAt ? clock.fromSystem(pingedAt.getTime()) : 0, assumedPingAtMs)

    return atMs === 0 ? null : new Date(atMs)
  })
}
