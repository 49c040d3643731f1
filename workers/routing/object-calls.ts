// Makes the Worker's calls to Durable Objects. Each request gets wrapped bindings, which handlers
// use exactly as they would use the real ones. Every call on their stubs goes through the circuit
// breakers, has a timeout, is counted, and becomes a span if the request is traced.

import type { EdgeObject } from '../../durable-objects/core/edge-object.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { findQuotaProblem } from '../../protocol/core/edge/budget/quota.ts'
import {
  type BreakerPermit,
  BreakerTable,
} from '../../protocol/core/edge/circuit-breaker/breaker-table.ts'
import {
  BREAKER,
  CALL_TIMEOUT_MS,
  CLASS_CALLS_MIN,
} from '../../protocol/core/edge/circuit-breaker/circuit-breaker.ts'
import { TRACE_HEADER } from '../../protocol/core/edge/trace.ts'
import type { Env, Namespace, Stub } from '../core/feature.ts'
import {
  countCall,
  counters,
  type ObjectCallOutcome,
  resetCounters,
  startCallSeries,
} from '../core/metrics/counters.ts'
import type { RequestMeter, TracedCall } from '../core/metrics/request-meter.ts'
import { Unavailable } from '../core/refusal.ts'

const METER = Symbol('meter')
type MeteredEnv = Env & { readonly [METER]: RequestMeter }
type Bindings = Readonly<Record<string, Namespace<object>>>
type ClassNames = Readonly<Record<string, string>>

/**
 * Returns a function that wraps the environment for one request. To keep that cheap, the result is
 * the first link of a prototype chain:
 *
 *   the request's meter  →  getters for the bindings, shared by all requests  →  the real `env`
 */
export function createBindingMeter(classNameByBinding: ClassNames) {
  const gettersByEnv = new WeakMap<Env, object>()

  return (env: Env, meter: RequestMeter): Env => {
    const getters = gettersByEnv.get(env) ?? defineGetters(env, classNameByBinding)
    gettersByEnv.set(env, getters)

    const meteredEnv = Object.create(getters)
    meteredEnv[METER] = meter
    return meteredEnv
  }
}

/** A getter wraps its binding only when it is read, because most requests use only one of them. */
function defineGetters(env: Env, classNameByBinding: ClassNames): object {
  const bindings = env as unknown as Bindings
  const getters = Object.create(env)

  for (const [binding, objectClass] of Object.entries(classNameByBinding)) {
    Object.defineProperty(getters, binding, {
      get(this: MeteredEnv) {
        return meterNamespace(bindings[binding] as Namespace<object>, objectClass, this[METER])
      },
    })
  }

  return getters
}

function meterNamespace(
  namespace: Namespace<object>,
  objectClass: string,
  meter: RequestMeter,
): Namespace<object> {
  return {
    getByName: (name, options) =>
      new Proxy(namespace.getByName(name, options), {
        get: (stub, method) => {
          // `await` looks for a `then` method, and must not mistake the stub for a promise.
          if (typeof method !== 'string' || method === 'then') {
            return undefined
          }

          return (...args: readonly unknown[]) =>
            meteredCall({ objectClass, name, method, meter }, stub, args)
        },
      }),
  }
}

// ---- one call -----------------------------------------------------------------------------------

interface CallTarget {
  readonly objectClass: string
  /** The name of the object. */
  readonly name: string
  readonly method: string
  readonly meter: RequestMeter
}

/** A call that has begun. */
interface Call {
  readonly target: CallTarget
  readonly beganAtMs: number
  /** Undefined if the call bypasses the circuit breakers. */
  readonly permit: BreakerPermit | undefined
  /** Undefined if the request is not traced. */
  readonly span: TracedCall | undefined
}

/** When an object started and finished handling a call, according to its own clock. */
interface ObjectTiming {
  readonly beganAtMs: number
  readonly endedAtMs: number
}

interface Reply {
  readonly answer: unknown
  readonly timing?: ObjectTiming
}

type Method = (...args: readonly unknown[]) => Promise<unknown>

/** Every object has `timed`, which calls a method and reports its timing. */
type TimedStub = Stub<EdgeObject<unknown>>

/** Makes one call to an object, unless its circuit breaker is open, and records the outcome. */
async function meteredCall(
  target: CallTarget,
  stub: object,
  args: readonly unknown[],
): Promise<unknown> {
  const { objectClass, method, meter } = target
  const beganAtMs = Date.now()
  const permit = acquirePermit(target, beganAtMs)
  const span = meter.beginCall()
  const call = { target, beganAtMs, permit, span }

  try {
    const { answer, timing } = await invoke(stub, method, args, span)
    recordCall(call, 'succeeded', timing)
    return answer
  } catch (error) {
    recordCall(call, classifyFailure(error))
    meter.recordFailure({ activity: `${objectClass}.${method}`, error })
    throw error
  }
}

async function invoke(
  stub: object,
  method: string,
  args: readonly unknown[],
  span: TracedCall | undefined,
): Promise<Reply> {
  const callDirectly = () => (stub as Record<string, Method>)[method]?.(...args)

  // Calls with a request, such as `fetch`, only open sockets. We set no timeout for them, because
  // clients have their own timeout, and a timer would add 10% to the cost of a join.
  const [firstArgument] = args
  if (firstArgument instanceof Request) {
    if (span !== undefined) {
      firstArgument.headers.set(TRACE_HEADER, span.traceparent)
    }

    return { answer: await callDirectly() }
  }

  if (span === undefined) {
    return { answer: await withCallTimeout(callDirectly()) }
  }

  // RPC has no headers for the trace context. Instead, the object returns its timing and the Worker
  // creates the object's span.
  const { answer, ...timing } = await withCallTimeout((stub as TimedStub).timed(method, args))
  return { answer, timing }
}

/**
 * Returns the permit with which the call's outcome is reported to the circuit breakers. Throws
 * `Unavailable` if the breaker of the object or of its class is open.
 */
function acquirePermit(
  { objectClass, name, method }: CallTarget,
  nowMs: number,
): BreakerPermit | undefined {
  // Health probes bypass the breakers, because failing objects are exactly what they need to reach.
  if (method === 'probe') {
    return undefined
  }

  const verdict = getBreakers(objectClass).tryCall(name, nowMs)
  if (!verdict.pass) {
    countCall(objectClass, `open-${verdict.by}`)
    throw new Unavailable(`${objectClass} keeps failing; try again later`, verdict.retryAfterMs)
  }

  return verdict.call
}

function classifyFailure(error: unknown): ObjectCallOutcome {
  // Inside a call, only `withCallTimeout` throws this error.
  if (error instanceof Unavailable) {
    return 'timeout'
  }

  // A quota error must not open the breaker, because an open breaker would hide the cause and block
  // reads that still work.
  if (findQuotaProblem(error) !== undefined) {
    return 'refused'
  }

  // These errors mean that the object is healthy but rejected the arguments or the settings.
  const isRejection = error instanceof RangeError || error instanceof TypeError
  return isRejection ? 'refused' : 'failed'
}

/** Reports a finished call to the circuit breaker, the counters and the request's trace. */
function recordCall(call: Call, outcome: ObjectCallOutcome, timing?: ObjectTiming): void {
  const { target, beganAtMs, permit, span } = call
  const { objectClass, method, meter } = target
  const endedAtMs = Date.now()
  const failed = outcome === 'failed' || outcome === 'timeout'

  if (permit !== undefined) {
    getBreakers(objectClass).record(permit, failed ? 'failed' : 'succeeded', endedAtMs)
  }

  countCall(objectClass, outcome)
  counters.objectCallDurations.observe(`class="${objectClass}"`, endedAtMs - beganAtMs)

  if (span === undefined) {
    return
  }

  const attributes = {
    'rpc.service': objectClass,
    'rpc.method': method,
    'waypost.outcome': outcome,
  }

  // One span shows the call as the Worker saw it, and another the time spent inside the object.
  const callName = `${objectClass}.${method}`
  meter.endCall(span, { name: callName, beganAtMs, endedAtMs, failed, attributes })

  if (timing !== undefined) {
    const handlingName = `${objectClass} handles ${method}`
    meter.addObjectSpan(span, { name: handlingName, ...timing, failed, attributes })
  }
}

/** Rejects with `Unavailable` after `CALL_TIMEOUT_MS`. The object may still complete the call. */
function withCallTimeout<Answer>(pending: Answer | Promise<Answer>): Promise<Answer> {
  return withDeadline(Promise.resolve(pending), CALL_TIMEOUT_MS, () => {
    throw new Unavailable('a Durable Object did not respond in time', BREAKER.openMs)
  })
}

// ---- circuit breakers ---------------------------------------------------------------------------

// This isolate has one table of breakers for each class of objects.

/** We judge the speed of all classes together by as many calls as a breaker needs for one. */
const SLOW_CALLS_MIN = CLASS_CALLS_MIN
const SLOW_SHARE = 0.5

const breakers = new Map<string, BreakerTable>()

/** Gives a class of Durable Objects its circuit breakers, and makes it appear in the metrics. */
export function registerObjectClass(objectClass: string): BreakerTable {
  const table = breakers.get(objectClass) ?? new BreakerTable(Math.random)
  breakers.set(objectClass, table)
  startCallSeries(objectClass)

  return table
}

export function getBreakers(objectClass: string): BreakerTable {
  return breakers.get(objectClass) ?? registerObjectClass(objectClass)
}

export const objectClasses = () => [...breakers.keys()]

/** Returns true if most recent calls were late: they failed, or took over half a second. */
export function areObjectsSlow(nowMs: number): boolean {
  let calls = 0
  let late = 0
  for (const table of breakers.values()) {
    const counts = table.classBreaker.counts(nowMs)
    calls += counts.calls
    late += counts.late
  }

  return calls >= SLOW_CALLS_MIN && late >= calls * SLOW_SHARE
}

/** Called after the rehearsal at startup, so that its fake request leaves no trace. */
export function resetCountersAndBreakers(): void {
  const classes = objectClasses()
  resetCounters()
  breakers.clear()

  for (const objectClass of classes) {
    registerObjectClass(objectClass)
  }
}
