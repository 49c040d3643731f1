// The health route. For anonymous callers it makes one cached call to the `budget` service. That
// call shows that Durable Objects respond and that no quota has run out. With the admin token it
// also probes one object of each class and reports budget usage. Either way, it says whether this
// isolate has just refused requests to protect itself.

import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { VERSION } from '../../../protocol/core/base/version.ts'
import type { BudgetService, BudgetStatus } from '../../../protocol/core/edge/budget/budget.ts'
import { quotaProblemOf } from '../../../protocol/core/edge/budget/quota.ts'
import { serviceClient } from '../../../protocol/core/edge/service-object.ts'
import { refuseUnlessAdmin } from '../admin-token.ts'
import type { EdgeContext, EdgeFeature, Namespace, Route } from '../feature.ts'
import { isolate } from '../metrics/counters.ts'
import { shedder } from '../middleware/load-shedding.ts'
import { ADMIN_ERRORS } from '../openapi.ts'
import * as s from '../schema.ts'

/** A healthy object responds in milliseconds, and uptime monitors give up after a few seconds. */
const PROBE_TIMEOUT_MS = 3_000
/**
 * How long a result is reused for anonymous callers, so that they cannot use up the plan's Durable
 * Object requests.
 */
const CHECK_CACHE_MS = 30_000
/** The name of the object that is probed. It cannot collide with a network's name. */
const PROBED = '/health'

const SHEDDING = {
  'in-flight': 'too many requests are in flight',
  flood: 'requests arrive too fast, so each address is limited',
  'slow-bodies': 'too many request bodies are unfinished, so further slow ones are refused',
}

const Probe = s.anyOf(
  s.object({ ok: s.only(true), latencyMs: s.ms }),
  s.object({ ok: s.only(false), latencyMs: s.ms, reason: s.text() }),
)

type Classes = Readonly<Record<string, string>>
type Probed = Namespace<{ probe(): Promise<unknown> }>

export function healthRoute(features: readonly EdgeFeature[]): Route {
  const objects: Classes = Object.assign({}, ...features.map((feature) => feature.objects))
  const probes = Object.fromEntries(Object.values(objects).map((name) => [name, Probe]))
  const body = s.object(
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
        s.described('Included only for requests with the admin token', s.object(probes)),
      ),
      budget: s.optional(
        s.described(
          'Included only for requests with the admin token',
          s.object({ rowsToday: s.count, bytesToday: s.count, storedBytes: s.count }),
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
    responses: {
      200: s.json('The edge is healthy', body),
      503: s.json('A quota is used up, an object did not answer, or the edge is overloaded', body),
    },
    errors: ADMIN_ERRORS,
    handler: (c) => health(c, objects),
  }
}

let cached: { readonly atMs: number; readonly check: Promise<Check<BudgetStatus>> } | undefined

interface Check<Value> {
  readonly status: 'ok' | 'quota' | 'unavailable'
  readonly reason?: string
  readonly latencyMs: number
  readonly value?: Value
}

async function health(c: EdgeContext, classes: Classes): Promise<Response> {
  const { startedAtMs } = isolate()
  const uptimeMs = Date.now() - startedAtMs
  const answer = (checked: Check<unknown>, details = {}) => {
    const cause = shedder.shedding(Date.now())
    const shedding = cause && SHEDDING[cause]

    // The other causes affect only the addresses that send too much.
    const isOverloaded = checked.status === 'ok' && cause === 'in-flight'
    const { status, reason } = isOverloaded ? { status: 'overloaded', reason: shedding } : checked

    const body = { status, reason, shedding, version: VERSION, uptimeMs, ...details }
    return c.json(body, status === 'ok' ? 200 : 503)
  }

  if (c.req.header('Authorization') === undefined) {
    // Requests can share this promise, because `measure` keeps the originating request alive until
    // the promise settles.
    if (cached === undefined || Date.now() - cached.atMs >= CHECK_CACHE_MS) {
      cached = { atMs: Date.now(), check: checkBudget(c) }
    }

    const budget = await cached.check
    return answer(budget, { warning: budgetWarning(budget.value) })
  }

  const refused = await refuseUnlessAdmin(c)
  if (refused !== undefined) {
    return refused
  }

  const bindings = c.env as unknown as Readonly<Record<string, Probed>>
  const probes = Object.entries(classes).map(
    async ([binding, name]) =>
      [name, await check(() => (bindings[binding] as Probed).getByName(PROBED).probe())] as const,
  )
  const [budget, checks] = await Promise.all([checkBudget(c), Promise.all(probes)])
  const { today, storedBytes } = budget.value ?? {}

  return answer(checks.find(([, { status }]) => status !== 'ok')?.[1] ?? budget, {
    warning: budgetWarning(budget.value),
    objects: Object.fromEntries(
      checks.map(([name, { status, reason, latencyMs }]) => [
        name,
        { ok: status === 'ok', latencyMs, reason },
      ]),
    ),
    budget: today && { rowsToday: today.rows, bytesToday: today.bytes, storedBytes },
  })
}

function budgetWarning(budget: BudgetStatus | undefined): string | undefined {
  if (budget === undefined || budget.payerShare >= 1) {
    return undefined
  }

  const percent = Math.floor(100 * budget.payerShare)
  return `each address or user gets only ${percent}% of its daily storage budget, because the edge's own budget or storage is running out`
}

async function checkBudget(c: EdgeContext): Promise<Check<BudgetStatus>> {
  const checked = await check(() => serviceClient<BudgetService>(c.env, 'budget').status())
  const reason = checked.value?.exhausted
  return reason === undefined ? checked : { ...checked, status: 'quota', reason }
}

async function check<Value>(call: () => Promise<Value>): Promise<Check<Value>> {
  const beganAtMs = Date.now()
  const outcome = await withDeadline(
    Promise.resolve()
      .then(call)
      .then((value) => ({ status: 'ok', value }) as const),
    PROBE_TIMEOUT_MS,
    () => ({ status: 'unavailable', reason: 'no answer in time' }) as const,
  ).catch((error) => {
    const reason = quotaProblemOf(error)
    const failure = /SQLITE_FULL/.test(String(error)) ? 'the disk is full' : 'the object failed'
    return reason === undefined
      ? ({ status: 'unavailable', reason: failure } as const)
      : ({ status: 'quota', reason } as const)
  })

  return { ...outcome, latencyMs: Date.now() - beganAtMs }
}
