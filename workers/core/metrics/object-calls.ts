// Wraps the Worker's Durable Object bindings. Every call goes through the circuit breakers, has a
// timeout, is counted, and becomes a span if the request is traced. Handlers use the wrapped
// bindings exactly as they would use the real ones.
//
// edge.ts replaces each request's `env` with an object that inherits from the real one, and holds
// the request's *meter*, which collects its spans and its first failure. Reading a binding from
// that object returns a namespace whose stubs send every method call through `meteredCall`.

import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { findQuotaProblem } from '../../../protocol/core/edge/budget/quota.ts'
import type { ObjectCall } from '../../../protocol/core/edge/circuit-breaker/breaker-table.ts'
import { BREAKER, CALL_TIMEOUT_MS } from '../../../protocol/core/edge/circuit-breaker/thresholds.ts'
import { TRACE_HEADER } from '../../../protocol/core/edge/trace/trace-context.ts'
import type { Env, Namespace } from '../feature.ts'
import { Unavailable } from '../refusal.ts'
import { countCall, counters, getBreakers, type ObjectCallOutcome } from './counters.ts'
import type { RequestMeter, TracedCall } from './request-meter.ts'

const METER = Symbol('meter')
type MeteredEnv = Env & { readonly [METER]: RequestMeter }
type Bindings = Readonly<Record<string, Namespace<object>>>

/**
 * Takes the class names keyed by binding, and returns a function that wraps the environment for one
 * request.
 */
export function meterObjects(objects: Readonly<Record<string, string>>) {
  // An isolate normally has one environment, so the getters are defined only once.
  const prototypes = new WeakMap<Env, object>()

  return (env: Env, meter: RequestMeter): Env => {
    const prototype = prototypes.get(env) ?? withMeteredBindings(env, objects)
    prototypes.set(env, prototype)

    const wrapped = Object.create(prototype)
    wrapped[METER] = meter
    return wrapped
  }
}

/** Bindings are wrapped lazily by getters, because most requests use only one of them. */
function withMeteredBindings(env: Env, objects: Readonly<Record<string, string>>): object {
  const bindings = env as unknown as Bindings
  const prototype = Object.create(env)

  for (const [binding, objectClass] of Object.entries(objects)) {
    Object.defineProperty(prototype, binding, {
      get(this: MeteredEnv) {
        return meterNamespace(bindings[binding] as Namespace<object>, objectClass, this[METER])
      },
    })
  }

  return prototype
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

interface CallTarget {
  readonly objectClass: string
  readonly name: string
  readonly method: string
  readonly meter: RequestMeter
}

/** A call that has begun. */
interface Call {
  readonly target: CallTarget
  readonly beganAtMs: number
  /** Undefined if the call bypasses the circuit breakers. */
  readonly breakerCall: ObjectCall | undefined
  /** Undefined if the request is not traced. */
  readonly tracing: TracedCall | undefined
}

/** When an object started and finished handling a call, according to its own clock. */
interface ObjectTiming {
  readonly beganAtMs: number
  readonly endedAtMs: number
}

interface TimedAnswer extends ObjectTiming {
  readonly answer: unknown
}

type Callable = Readonly<Record<string, (...args: readonly unknown[]) => Promise<unknown>>>

/** Makes one call to an object, unless its circuit breaker is open, and records the outcome. */
async function meteredCall(
  target: CallTarget,
  stub: object,
  args: readonly unknown[],
): Promise<unknown> {
  const { objectClass, method, meter } = target
  const beganAtMs = Date.now()
  const breakerCall = checkBreakers(target, beganAtMs)
  const tracing = meter.beginCall()
  const call = { target, beganAtMs, breakerCall, tracing }

  const [request] = args
  const isFetch = request instanceof Request

  if (tracing !== undefined && isFetch) {
    request.headers.set(TRACE_HEADER, tracing.traceparent)
  }

  try {
    if (tracing === undefined || isFetch) {
      const invoke = () => (stub as Callable)[method]?.(...args)

      // `fetch` is only used to open sockets. We set no timeout for it, because clients have their
      // own timeout, and a timer would add 10% to the cost of a join.
      const answer = isFetch ? await invoke() : await withCallTimeout(invoke)
      recordCall(call, 'succeeded')
      return answer
    }

    // RPC has no headers for the trace context. Instead, the object returns its timing and the
    // Worker creates the span.
    const invokeTimed = () => (stub as Callable).timed?.(method, args)
    const { answer, ...timing } = (await withCallTimeout(invokeTimed)) as TimedAnswer
    recordCall(call, 'succeeded', timing)

    return answer
  } catch (error) {
    recordCall(call, classifyFailure(error))
    meter.recordFailure({ activity: `${objectClass}.${method}`, error })
    throw error
  }
}

/** Throws `Unavailable` if the breaker of the object or of its class is open. */
function checkBreakers(
  { objectClass, name, method }: CallTarget,
  nowMs: number,
): ObjectCall | undefined {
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
  const { target, beganAtMs, breakerCall, tracing } = call
  const { objectClass, method, meter } = target
  const endedAtMs = Date.now()
  const failed = outcome === 'failed' || outcome === 'timeout'

  if (breakerCall !== undefined) {
    getBreakers(objectClass).record(breakerCall, failed ? 'failed' : 'succeeded', endedAtMs)
  }

  countCall(objectClass, outcome)
  counters.callDurations.observe(`class="${objectClass}"`, endedAtMs - beganAtMs)

  if (tracing === undefined) {
    return
  }

  const attributes = {
    'rpc.service': objectClass,
    'rpc.method': method,
    'waypost.outcome': outcome,
  }
  meter.endCall(tracing, {
    name: `${objectClass}.${method}`,
    beganAtMs,
    endedAtMs,
    failed,
    attributes,
  })

  if (timing !== undefined) {
    meter.addObjectSpan(tracing, {
      name: `${objectClass} handles ${method}`,
      ...timing,
      failed,
      attributes,
    })
  }
}

/** Rejects with `Unavailable` after `CALL_TIMEOUT_MS`. The object may still complete the call. */
function withCallTimeout(invoke: () => Promise<unknown> | undefined): Promise<unknown> {
  return withDeadline(Promise.resolve(invoke()), CALL_TIMEOUT_MS, () => {
    throw new Unavailable('a Durable Object did not respond in time', BREAKER.openMs)
  })
}
