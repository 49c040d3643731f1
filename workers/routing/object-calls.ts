// Makes the Worker's calls to Durable Objects. Each request gets wrapped bindings, which handlers
// use exactly as they would use the real ones. Every call on their stubs goes through the circuit
// breakers, has a timeout, is counted, is evidence for the verdict on the edge, and becomes a span
// if the request is traced.

import type { EdgeObject } from '../../durable-objects/core/edge-object.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { findQuotaProblem } from '../../protocol/core/edge/allowance/quota.ts'
import {
  type BreakerPermit,
  BreakerTable,
} from '../../protocol/core/edge/circuit-breaker/breaker-table.ts'
import {
  BREAKER,
  CALL_TIMEOUT_MS,
  CLASS_CALLS_MIN,
} from '../../protocol/core/edge/circuit-breaker/circuit-breaker.ts'
import {
  findBlamedService,
  labelServiceObject,
  parseServiceObjectName,
} from '../../protocol/core/edge/service-object.ts'
import { TRACE_HEADER } from '../../protocol/core/edge/trace.ts'
import {
  type FailureCause,
  findFailureCause,
  findObjectSubject,
  type Subject,
} from '../../protocol/core/edge/verdict.ts'
import type { Env, Namespace, Stub } from '../core/feature.ts'
import {
  countCall,
  counters,
  type ObjectCallOutcome,
  resetCounters,
  startCallSeries,
} from '../core/metrics/counters.ts'
import { createOutcome, identifyCaller } from '../core/metrics/evidence.ts'
import { logFailure } from '../core/metrics/log.ts'
import type { RequestMeter, TracedCall } from '../core/metrics/request-meter.ts'
import { isUpgrade, Unavailable } from '../core/refusal.ts'

/** The request on whose behalf calls are made. */
interface Caller {
  readonly request: Request
  readonly meter: RequestMeter
  /** True for the fake join at startup (warm-up.ts), when no timer may be set. */
  readonly isRehearsal: boolean
  /** True if the calls have no timeout and no circuit breaker. See `allowLongCalls`. */
  readonly mayTakeLong?: boolean
}

const SERVICE_CLASS = 'ServiceObject'
const CALLER = Symbol('caller')
type MeteredEnv = Env & { readonly [CALLER]: Caller }
type Bindings = Readonly<Record<string, Namespace<object>>>
type ClassNames = Readonly<Record<string, string>>

/**
 * Returns a function that wraps the environment for one request. To keep that cheap, the result is
 * the first link of a prototype chain:
 *
 *   the caller  →  getters for the bindings, shared by all requests  →  the real `env`
 */
export function createBindingMeter(classNameByBinding: ClassNames) {
  const gettersByEnv = new WeakMap<Env, object>()

  return (env: Env, caller: Caller): Env => {
    const getters = gettersByEnv.get(env) ?? defineGetters(env, classNameByBinding)
    gettersByEnv.set(env, getters)

    const meteredEnv = Object.create(getters)
    meteredEnv[CALLER] = caller
    return meteredEnv
  }
}

/**
 * Returns the bindings for calls that wait for other objects or for peers. They are counted and
 * judged like all others, but have no timeout and no circuit breaker.
 */
export function allowLongCalls(env: Env): Env {
  const caller: Caller = { ...(env as MeteredEnv)[CALLER], mayTakeLong: true }
  return Object.create(env, { [CALLER]: { value: caller } })
}

/** A getter wraps its binding only when it is read, because most requests use only one of them. */
function defineGetters(env: Env, classNameByBinding: ClassNames): object {
  const bindings = env as unknown as Bindings
  const getters = Object.create(env)

  for (const [binding, objectClass] of Object.entries(classNameByBinding)) {
    Object.defineProperty(getters, binding, {
      get(this: MeteredEnv) {
        return meterNamespace(bindings[binding] as Namespace<object>, objectClass, this[CALLER])
      },
    })
  }

  return getters
}

function meterNamespace(
  namespace: Namespace<object>,
  objectClass: string,
  caller: Caller,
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
            meteredCall({ objectClass, name, method, ...caller }, stub, args)
        },
      }),
  }
}

// ---- one call -----------------------------------------------------------------------------------

interface CallTarget extends Caller {
  readonly objectClass: string
  /** The name of the object. */
  readonly name: string
  readonly method: string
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
    const { answer, timing } = await invoke(call, stub, args)
    recordCall(call, 'succeeded', timing)
    recordEvidence(target, admitsStorageFailure(answer) ? 'storage' : undefined)
    return answer
  } catch (error) {
    recordCall(call, classifyFailure(error))
    recordError(target, error)
    meter.recordFailure({ activity: `${objectClass}.${method}`, error })
    throw error
  }
}

async function invoke(
  { target, span }: Call,
  stub: object,
  args: readonly unknown[],
): Promise<Reply> {
  const { method, isRehearsal, mayTakeLong } = target
  const callDirectly = () => (stub as Record<string, Method>)[method]?.(...args)

  const [firstArgument] = args
  if (firstArgument instanceof Request) {
    if (span !== undefined) {
      firstArgument.headers.set(TRACE_HEADER, span.traceparent)
    }

    // Any request but an upgrade is for one of the application's parties, which may take its time.
    const response = callDirectly() as Promise<Response>
    const hasTimeout = isUpgrade(firstArgument) && !isRehearsal
    return { answer: await (hasTimeout ? withUpgradeTimeout(response) : response) }
  }

  if (mayTakeLong) {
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
function acquirePermit(target: CallTarget, nowMs: number): BreakerPermit | undefined {
  const { objectClass, name, method } = target

  // Health probes bypass the breakers, because failing objects are exactly what they need to reach.
  if (method === 'probe' || target.mayTakeLong) {
    return undefined
  }

  const verdict = getBreakers(chooseTable(target)).tryCall(name, nowMs)
  if (!verdict.pass) {
    countCall(objectClass, `open-${verdict.by}`)
    recordEvidence(target, 'skipped')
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

  // The object itself works if it has rejected the arguments or the settings, or has only passed on
  // the error of a service, such as the ledger of this one caller.
  const isWorking =
    findFailureCause(error) === 'rejection' || findBlamedService(error) !== undefined
  return isWorking ? 'refused' : 'failed'
}

/** Reports a finished call to the circuit breaker, the counters and the request's trace. */
function recordCall(call: Call, outcome: ObjectCallOutcome, timing?: ObjectTiming): void {
  const { target, beganAtMs, permit, span } = call
  const { objectClass, method, meter } = target
  const endedAtMs = Date.now()
  const failed = outcome === 'failed' || outcome === 'timeout'

  if (permit !== undefined) {
    // A refusal says nothing about the object, not even by its duration, which may be a service's.
    const resultUnlessFailed = outcome === 'refused' ? 'inconclusive' : 'succeeded'
    getBreakers(chooseTable(target)).record(
      permit,
      failed ? 'failed' : resultUnlessFailed,
      endedAtMs,
    )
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

async function withUpgradeTimeout(pending: Promise<Response>): Promise<Response> {
  try {
    return await withCallTimeout(pending)
  } catch (error) {
    if (error instanceof Unavailable) {
      pending.then(closeLateSocket).catch(logFailure('an upgrade that had timed out'))
    }

    throw error
  }
}

/** Its client has been refused, so the object must not keep it as a member. */
function closeLateSocket({ webSocket }: Response): void {
  webSocket?.accept()
  webSocket?.close()
}

// ---- evidence for the verdict -------------------------------------------------------------------

/** Mailboxes and shards catch the errors of their storage, and answer with this refusal. */
function admitsStorageFailure(answer: unknown): boolean {
  const answers = Array.isArray(answer) ? answer : [answer]
  return answers.some((each) => each?.reason === 'internal')
}

/** A quota is no failure of the object. It is recorded if the request is refused for it. */
function recordError(target: CallTarget, error: unknown): void {
  if (findQuotaProblem(error) === undefined) {
    const cause = error instanceof Unavailable ? 'timeout' : findFailureCause(error)
    recordEvidence(target, cause, findBlamedService(error))
  }
}

/** Without a cause, the call has succeeded. */
function recordEvidence(target: CallTarget, cause?: FailureCause, blamedService?: string): void {
  const { method, request, meter } = target
  if (method === 'probe' || target.isRehearsal) {
    return
  }

  const subject = findSubject(target, blamedService)
  const failure = cause && { cause, caller: identifyCaller(request) }
  const outcome = createOutcome(subject, method, failure)

  // A request can do without some services, so their failures count only if it fails too.
  if (failure !== undefined && subject.part === 'services') {
    meter.serviceFailures.push(outcome)
  } else {
    counters.callLog.record(outcome)
  }
}

function findSubject({ objectClass, name }: CallTarget, blamedService?: string): Subject {
  if (blamedService === undefined && objectClass !== SERVICE_CLASS) {
    return findObjectSubject(objectClass, name)
  }

  const object = blamedService ?? labelServiceObject(name)
  return { part: 'services', service: parseServiceObjectName(object).service, object }
}

// ---- circuit breakers ---------------------------------------------------------------------------

// This isolate has one table of breakers for each class of objects. Services share a class but
// fail separately, so each has a table of its own, such as `ServiceObject#blacklist`.

/** We judge the speed of all classes together by as many calls as a breaker needs for one. */
const SLOW_CALLS_MIN = CLASS_CALLS_MIN
const SLOW_SHARE = 0.5

const breakers = new Map<string, BreakerTable>()

/** Gives a class of Durable Objects its circuit breakers, and makes it appear in the metrics. */
export function registerObjectClass(objectClass: string): void {
  getBreakers(objectClass)
  startCallSeries(objectClass)
}

function chooseTable({ objectClass, name }: CallTarget): string {
  const isService = objectClass === SERVICE_CLASS
  return isService ? `${objectClass}#${parseServiceObjectName(name).service}` : objectClass
}

export function getBreakers(tableName: string): BreakerTable {
  const table = breakers.get(tableName) ?? new BreakerTable(Math.random)
  breakers.set(tableName, table)
  return table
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
  const classes = objectClasses().filter((name) => !name.includes('#'))
  resetCounters()
  breakers.clear()

  for (const objectClass of classes) {
    registerObjectClass(objectClass)
  }
}
