// Part of the simulated Cloudflare that tests run the edge on. It wraps both ends of each call to a
// Durable Object, in order to count, delay and limit those calls.
//
// The caller gets wrapped namespaces and stubs. At the other end, workerd runs an `ObjectHost`,
// which creates an instance of the edge's real class and forwards every event to it. Each object
// also has an `ObjectRecord` with its usage and its alarm, which outlives its instances. An
// *invocation* is one request to the Worker, or one event in an object.

import { DurableObject } from 'cloudflare:workers'
import { parseServiceObjectName } from '../../protocol/core/edge/service-object.ts'
import { type PlatformOptions, SOCKET_HEADER } from '../../protocol/testing/controls.ts'
import {
  count,
  type Invocation,
  invocations,
  newInvocation,
  ObjectRecord,
  throwIfAtLimit,
} from './accounting.ts'
import { clock, system } from './clock.ts'
import { intercept } from './intercept.ts'
import { limitStorage } from './limits.ts'
import { meterStorage } from './storage.ts'

/** Maximum number of Durable Object calls per invocation. */
const OBJECT_CALLS_MAX = { free: 1_000, paid: 10_000 }
/** Carries the id of a call that is made with `fetch`. */
const CALL_HEADER = 'waypost-test-call'

export type Namespaces = Readonly<Record<string, DurableObjectNamespace<ObjectHost>>>
type Instance = Readonly<Record<string, ((...args: readonly unknown[]) => unknown) | undefined>>
export type ObjectClass = new (ctx: DurableObjectState, env: object) => Instance

/** The records of all objects, keyed by object id. */
export const objects = new Map<string, ObjectRecord>()
/**
 * The calls in progress, keyed by call id. The caller creates the callee's invocation and sends the
 * id with the call, so that the object can find that invocation here.
 */
export const callsInProgress = new Map<string, Invocation>()
let lastCallId = 0

/**
 * Real clients would keep pinging during the time that a test skips. When platform.ts moves the
 * clock, it therefore sets the time at which every socket counts as having pinged.
 */
export const assumedPing = { atMs: 0 }

function getRecord(className: string, binding: string, id: DurableObjectId): ObjectRecord {
  const label = getLabel(className, id)
  const record = objects.get(`${id}`) ?? new ObjectRecord(label, binding, id)
  objects.set(`${id}`, record)

  return record
}

/** All services share one class, so the label of such an object also names its service. */
function getLabel(className: string, id: DurableObjectId): string {
  if (className !== 'ServiceObject') {
    return className
  }

  const { service } = parseServiceObjectName(id.name ?? '')
  return service ? `${className}#${service}` : className
}

// ---- the caller's end ---------------------------------------------------------------------------

/** Returns the bindings that the edge sees in place of workerd's. */
export function meteredNamespaces(namespaces: Namespaces, options: PlatformOptions): object {
  const bindings: Record<string, object> = {}

  for (const [binding, className] of Object.entries(options.classes)) {
    const namespace = namespaces[binding] as Namespaces[string]
    const get = (id: DurableObjectId) =>
      meteredStub({ stub: namespace.get(id), record: getRecord(className, binding, id) }, options)

    bindings[binding] = {
      [Symbol.toStringTag]: 'DurableObjectNamespace',
      get,
      getByName: (name: string) => get(namespace.idFromName(name)),
      idFromName: (name: string) => namespace.idFromName(name),
    }
  }

  return bindings
}

interface CallTarget {
  readonly stub: DurableObjectStub<ObjectHost>
  readonly record: ObjectRecord
}

/** Returns a stub that sends every method call through `callObject`. */
function meteredStub(target: CallTarget, options: PlatformOptions): object {
  const getMethod = (_: object, name: string | symbol) => {
    // A stub must have no `then`, or awaiting it would count as a call.
    if (typeof name !== 'string' || name === 'then') {
      return undefined
    }

    return (...args: unknown[]) => callObject(target, name, args, options)
  }

  return new Proxy({}, { get: getMethod })
}

/** Forwards a call to an object, with Cloudflare's limits and latency, and records it. */
async function callObject(
  { stub, record }: CallTarget,
  method: string,
  args: readonly unknown[],
  { latencyMs, plan }: PlatformOptions,
): Promise<unknown> {
  const caller = invocations.getStore() ?? newInvocation('unknown')
  caller.ownCallCount++
  if (caller.ownCallCount > OBJECT_CALLS_MAX[plan]) {
    throw new Error('Too many API requests by single worker invocation.')
  }

  throwIfAtLimit('objectRequests', 'objectGbSeconds')

  // The first argument of a ServiceObject's `run` is the name of the service method to call.
  const name = method === 'run' && typeof args[0] === 'string' ? args[0] : method
  const callee = newInvocation(`${record.label}.${name}`, record, caller.allCalls)
  const { callId, finish } = beginCall(caller, callee)

  // A *chain* lists calls that ran one after another, and so shows how many round trips a request
  // took. We count the calls that the callee has made by the time it answers, and none if it fails.
  let calleeChain: readonly string[] = []

  try {
    if (latencyMs > 0) {
      await system.sleep(latencyMs / 2)
    }

    const call =
      method === 'fetch' ? fetchObject(stub, callId, args) : stub.invoke(callId, method, args)
    const answer = await call
    calleeChain = callee.longestChain

    if (latencyMs > 0) {
      await system.sleep(latencyMs / 2)
    }

    return answer
  } finally {
    finish(calleeChain)
  }
}

/** Records that a call has begun. `finish` takes the chain of calls that the callee has made. */
function beginCall(caller: Invocation, callee: Invocation) {
  const callId = `${++lastCallId}`
  const chainBefore = caller.longestChain

  // A calling object stays awake while it waits.
  const release = caller.object?.keepAwake()

  count('calls', callee.label)
  caller.allCalls.push(callee.label)
  callsInProgress.set(callId, callee)

  function finish(calleeChain: readonly string[]): void {
    // Parallel calls extend the same chain, and the caller keeps the longest result.
    const chain = [...chainBefore, callee.label, ...calleeChain]
    if (chain.length > caller.longestChain.length) {
      caller.longestChain = chain
    }

    callsInProgress.delete(callId)
    release?.()
  }

  return { callId, finish }
}

function fetchObject(stub: Fetcher, callId: string, args: readonly unknown[]): Promise<Response> {
  const request = new Request(...(args as [Request, RequestInit?]))
  request.headers.set(CALL_HEADER, callId)
  return stub.fetch(request)
}

// ---- the object's end ---------------------------------------------------------------------------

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
    const record = getRecord(className, binding, ctx.id)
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

  /** The record tracks the alarm as a time, `none`, or `unknown` if only workerd knows the time. */
  override async alarm(...args: unknown[]): Promise<void> {
    // After the clock has jumped, `runDueAlarm` runs alarms early, but workerd may still fire its
    // own. If our record shows no alarm, this one has already run or been deleted.
    if (this.#record.alarm !== 'none') {
      await this.#runAlarmHandler(args)
    }
  }

  async #runAlarmHandler(args: readonly unknown[]): Promise<void> {
    this.#record.alarm = 'none'

    try {
      throwIfAtLimit('objectRequests', 'objectGbSeconds')
      count('alarms', this.#record.label)
      await this.#dispatch('alarm', args)
    } catch (error) {
      // Unless the handler has set a new alarm, workerd retries at a time that only it knows.
      if (this.#record.alarm === 'none') {
        this.#record.alarm = 'unknown'
      }

      throw error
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
    const record = this.#record
    const invocation =
      callsInProgress.get(callId ?? '') ?? newInvocation(`${record.label}.${method}`, record)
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
    const atMs = Math.max(pingedAt ? clock.fromSystem(pingedAt.getTime()) : 0, assumedPing.atMs)

    return atMs === 0 ? null : new Date(atMs)
  })
}
