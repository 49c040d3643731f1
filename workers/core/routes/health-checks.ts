// The calls to Durable Objects with which the health route (health.ts) finds out whether the edge
// works. Each has a timeout, and reports a failure in its result instead of rejecting.

import { withDeadline } from '../../../protocol/core/base/promises.ts'
import type { BudgetService, BudgetStatus } from '../../../protocol/core/edge/budget/budget.ts'
import { findQuotaProblem } from '../../../protocol/core/edge/budget/quota.ts'
import { serviceClient } from '../../../protocol/core/edge/service-object.ts'
import type { EdgeContext, Namespace } from '../feature.ts'

/** A healthy object responds in milliseconds, and uptime monitors give up after a few seconds. */
const PROBE_TIMEOUT_MS = 3_000
/**
 * How long a result is reused for anonymous callers, so that they cannot use up the plan's Durable
 * Object requests.
 */
const CHECK_CACHE_MS = 30_000
/** The name of the object that is probed. It cannot collide with a network's name. */
const PROBED_NAME = '/health'

/** The names of the Durable Object classes, keyed by binding. */
export type Classes = Readonly<Record<string, string>>
type ProbedNamespace = Namespace<{ probe(): Promise<unknown> }>

/** The outcome of one call to a Durable Object. */
export interface CheckResult<Value> {
  readonly status: 'ok' | 'quota' | 'unavailable'
  readonly reason?: string
  readonly latencyMs: number
  readonly value?: Value
}

/** The last check for anonymous callers. */
let cached:
  | { readonly atMs: number; readonly check: Promise<CheckResult<BudgetStatus>> }
  | undefined

export async function checkBudget(
  c: EdgeContext,
  options?: { withUsage: boolean },
): Promise<CheckResult<BudgetStatus>> {
  const result = await timeCall(() => serviceClient<BudgetService>(c.env, 'budget').status(options))
  const reason = result.value?.exhausted
  return reason === undefined ? result : { ...result, status: 'quota', reason }
}

/**
 * Returns the result of a recent check. In workerd, a promise may never settle once the request
 * that created it has ended. Sharing this one is safe, because the metrics middleware keeps that
 * request alive until its handler has finished.
 */
export function checkBudgetCached(
  c: EdgeContext,
  ageMsMax = CHECK_CACHE_MS,
): Promise<CheckResult<BudgetStatus>> {
  if (cached === undefined || Date.now() - cached.atMs >= ageMsMax) {
    cached = { atMs: Date.now(), check: checkBudget(c) }
  }

  return cached.check
}

export function probeClasses(c: EdgeContext, classes: Classes) {
  return Promise.all(Object.entries(classes).map(([binding, name]) => probeClass(c, binding, name)))
}

async function probeClass(c: EdgeContext, binding: string, name: string) {
  const bindings = c.env as unknown as Readonly<Record<string, ProbedNamespace>>
  const result = await timeCall(() =>
    (bindings[binding] as ProbedNamespace).getByName(PROBED_NAME).probe(),
  )

  return { name, ...result }
}

/** Makes a call and times it. Never rejects. */
async function timeCall<Value>(call: () => Promise<Value>): Promise<CheckResult<Value>> {
  const beganAtMs = Date.now()

  try {
    const value = await withDeadline(call(), PROBE_TIMEOUT_MS, () => {
      throw new ProbeTimeout()
    })
    return { status: 'ok', value, latencyMs: Date.now() - beganAtMs }
  } catch (error) {
    return { ...describeFailure(error), latencyMs: Date.now() - beganAtMs }
  }
}

class ProbeTimeout extends Error {}

/**
 * Anyone may read the reason, so it never quotes an unknown error. The metered bindings have
 * already recorded that error for the request's log line.
 */
function describeFailure(error: unknown): { status: 'quota' | 'unavailable'; reason: string } {
  if (error instanceof ProbeTimeout) {
    return { status: 'unavailable', reason: 'no answer in time' }
  }

  const quotaProblem = findQuotaProblem(error)
  if (quotaProblem !== undefined) {
    return { status: 'quota', reason: quotaProblem }
  }

  const isDiskFull = String(error).includes('SQLITE_FULL')
  return { status: 'unavailable', reason: isDiskFull ? 'the disk is full' : 'the object failed' }
}
