// The health route. For anonymous callers it makes one cached call to the `budget` service. That
// call shows that Durable Objects respond and that no quota has run out. With the admin token it
// also probes one object of each class and reports budget usage. Either way, it says whether this
// isolate has just refused requests to protect itself.

import { plural } from '../../protocol/core/base/format.ts'
import { DEFAULT_NETWORK } from '../../protocol/core/base/names.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { VERSION } from '../../protocol/core/base/version.ts'
import {
  type BudgetStatus,
  type BudgetUsage,
  budgetService,
} from '../../protocol/core/edge/budget/budget.ts'
import { findQuotaProblem } from '../../protocol/core/edge/budget/quota.ts'
import { refuseUnlessAdmin } from '../core/access/admin-token.ts'
import type { EdgeContext, EdgeFeature, Namespace, Route } from '../core/feature.ts'
import { ensureIsolateStarted } from '../core/metrics/counters.ts'
import * as s from '../core/schema.ts'
import { shedder } from '../rate-limit/load-shedding.ts'
import { ADMIN_ERRORS } from './openapi.ts'

const SHEDDING_REASONS = {
  'in-flight': 'too many requests are in flight',
  flood: 'requests arrive too fast, so each address is limited',
  'slow-bodies': 'too many request bodies are unfinished, so further slow ones are refused',
}

const PROBE_SCHEMA = s.anyOf(
  s.object({ ok: s.only(true), latencyMs: s.ms }),
  s.object({ ok: s.only(false), latencyMs: s.ms, reason: s.text() }),
)

export function healthRoute(features: readonly EdgeFeature[]): Route {
  const classes: Classes = Object.assign({}, ...features.map((feature) => feature.objects))
  const probeSchemas = Object.fromEntries(
    Object.values(classes).map((name) => [name, PROBE_SCHEMA]),
  )
  const bodySchema = s.object(
    {
      status: s.oneOf(['ok', 'quota', 'unavailable', 'overloaded']),
      reason: s.optional(s.described('The cause, if the status is not `ok`', s.text())),
      shedding: s.optional(
        s.described('Why requests were refused in the last ten seconds', s.text()),
      ),
      warning: s.optional(s.described("Present while the users' budgets are reduced", s.text())),
      version: s.text(),
      uptimeMs: s.described('The uptime of this isolate', s.ms),
      objects: s.optional(
        s.described('Included only for requests with the admin token', s.object(probeSchemas)),
      ),
      budget: s.optional(
        s.described(
          'Included only for requests with the admin token. The amounts are those of `network`',
          s.object({
            rowsToday: s.count,
            bytesToday: s.count,
            storedBytes: s.count,
            lowNetworks: s.described(
              'The networks besides `default` whose budget is running out',
              s.list(s.networkName),
            ),
          }),
        ),
      ),
    },
    'Health',
  )

  return {
    summary: 'Check that this edge works and has quota left',
    description:
      'With the admin token, the check is not cached and reaches an object of each class.',
    access: 'public',
    priority: 'critical',
    query: { network: s.networkName },
    responses: {
      200: s.json('The edge is healthy', bodySchema),
      503: s.json(
        'A quota is used up, an object did not answer, or the edge is overloaded',
        bodySchema,
      ),
    },
    errors: ADMIN_ERRORS,
    handler: (c) => serveHealth(c, classes),
  }
}

/** The fields of the response that do not depend on its status. */
interface HealthDetails {
  readonly uptimeMs: number
  readonly warning: string | undefined
  readonly objects?: Readonly<Record<string, ProbeReport>>
  readonly budget?: BudgetReport | undefined
}

interface ProbeReport {
  readonly ok: boolean
  readonly latencyMs: number
  readonly reason: string | undefined
}

interface BudgetReport {
  readonly rowsToday: number
  readonly bytesToday: number
  readonly storedBytes: number
  readonly lowNetworks: readonly string[]
}

async function serveHealth(c: EdgeContext, classes: Classes): Promise<Response> {
  const { startedAtMs } = ensureIsolateStarted()
  const uptimeMs = Date.now() - startedAtMs

  if (c.req.header('Authorization') === undefined) {
    const budgetCheck = await checkBudgetCached(c)
    return respond(c, budgetCheck, { uptimeMs, warning: budgetWarning(budgetCheck.value) })
  }

  const refusal = await refuseUnlessAdmin(c)
  if (refusal !== undefined) {
    return refusal
  }

  const [budgetCheck, usageCheck, probes] = await Promise.all([
    checkBudget(c),
    timeCall(() => budgetService(c.env, c.get('network')).usage()),
    probeClasses(c, classes),
  ])

  const objects: Record<string, ProbeReport> = {}
  for (const { name, status, latencyMs, reason } of probes) {
    objects[name] = { ok: status === 'ok', latencyMs, reason }
  }

  const decidingCheck = [...probes, usageCheck].find(({ status }) => status !== 'ok') ?? budgetCheck
  const budgetStatus = budgetCheck.value

  return respond(c, decidingCheck, {
    uptimeMs,
    warning: budgetWarning(budgetStatus),
    objects,
    budget: budgetStatus && usageCheck.value && describeUsage(usageCheck.value, budgetStatus),
  })
}

function describeUsage(
  { today, storedBytes }: BudgetUsage,
  { lowNetworks }: BudgetStatus,
): BudgetReport {
  return { rowsToday: today.rows, bytesToday: today.bytes, storedBytes, lowNetworks }
}

/** Builds the response from the deciding check and this isolate's recent load shedding. */
function respond(c: EdgeContext, result: CheckResult<unknown>, details: HealthDetails): Response {
  const cause = shedder.findRecentCause(Date.now())
  const shedding = cause && SHEDDING_REASONS[cause]

  // Only too many requests in flight make the edge count as overloaded. The other causes of
  // shedding affect only the addresses that send too much.
  const isOverloaded = result.status === 'ok' && cause === 'in-flight'
  const { status, reason } = isOverloaded ? { status: 'overloaded', reason: shedding } : result

  const body = { status, reason, shedding, version: VERSION, ...details }
  return c.json(body, status === 'ok' ? 200 : 503)
}

/** One customer's budget does not make the edge unhealthy, and only the admin learns its name. */
function budgetWarning(status: BudgetStatus | undefined): string | undefined {
  if (status === undefined) {
    return undefined
  }

  if (status.payerShare >= 1) {
    const count = status.lowNetworks.length
    return count === 0
      ? undefined
      : `the storage budget of ${plural(count, 'network')} is running out or used up; the admin token shows which`
  }

  const percent = Math.floor(100 * status.payerShare)
  return `each address or user gets only ${percent}% of its daily storage budget, because the edge's own budget or storage is running out`
}

// ---- the calls to objects -----------------------------------------------------------------------

// Each has a timeout, and reports a failure in its result instead of rejecting.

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
type Classes = Readonly<Record<string, string>>
type ProbedNamespace = Namespace<{ probe(): Promise<unknown> }>

/** The outcome of one call to a Durable Object. */
interface CheckResult<Value> {
  readonly status: 'ok' | 'quota' | 'unavailable'
  readonly reason?: string
  readonly latencyMs: number
  readonly value?: Value
}

/** The last check for anonymous callers. */
let cached:
  | { readonly atMs: number; readonly check: Promise<CheckResult<BudgetStatus>> }
  | undefined

async function checkBudget(c: EdgeContext): Promise<CheckResult<BudgetStatus>> {
  const result = await timeCall(() => budgetService(c.env, DEFAULT_NETWORK).status())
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

function probeClasses(c: EdgeContext, classes: Classes) {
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
