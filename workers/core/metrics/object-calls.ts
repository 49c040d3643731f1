// Makes the Worker's calls to Durable Objects. Every call goes through the circuit breakers, has a
// timeout, is counted, and becomes a span if the request is traced. metered-bindings.ts routes all
// calls through here, each with its request's *meter*, which collects the spans and failures.

import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { findQuotaProblem } from '../../../protocol/core/edge/budget/quota.ts'
import type { BreakerPermit } from '../../../protocol/core/edge/circuit-breaker/breaker-table.ts'
import { BREAKER, CALL_TIMEOUT_MS } from '../../../protocol/core/edge/circuit-breaker/thresholds.ts'
import { TRACE_HEADER } from '../../../protocol/core/edge/trace/trace-context.ts'
import { Unavailable } from '../errors.ts'
import { getBreakers } from './breakers.ts'
import { countCall, counters, type ObjectCallOutcome } from './counters.ts'
import type { RequestMeter, TracedCall } from './request-meter.ts'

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

/** Every object inherits `timed` from `EdgeObject`. It calls a method and reports its timing. */
interface TimedStub {
  timed(method: string, args: readonly unknown[]): Promise<ObjectTiming & { answer: unknown }>
}

/** Makes one call to an object, unless its circuit breaker is open, and records the outcome. */
export async function meteredCall(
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
