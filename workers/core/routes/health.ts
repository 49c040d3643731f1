// The health route. For anonymous callers it makes one cached call to the `budget` service. That
// call shows that Durable Objects respond and that no quota has run out. With the admin token it
// also probes one object of each class and reports budget usage. Either way, it says whether this
// isolate has just refused requests to protect itself.

import { plural } from '../../../protocol/core/base/format.ts'
import { VERSION } from '../../../protocol/core/base/version.ts'
import type { BudgetStatus } from '../../../protocol/core/edge/budget/budget.ts'
import { refuseUnlessAdmin } from '../admin-token.ts'
import type { EdgeContext, EdgeFeature, Route } from '../feature.ts'
import { ensureIsolateStarted } from '../metrics/isolate.ts'
import { shedder } from '../middleware/load-shedding.ts'
import { ADMIN_ERRORS } from '../openapi.ts'
import * as s from '../schema.ts'
import {
  type CheckResult,
  type Classes,
  checkBudget,
  checkBudgetCached,
  probeClasses,
} from './health-checks.ts'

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
          'Included only for requests with the admin token',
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
  readonly budget?: BudgetUsage | undefined
}

interface ProbeReport {
  readonly ok: boolean
  readonly latencyMs: number
  readonly reason: string | undefined
}

interface BudgetUsage {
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

  const [budgetCheck, probes] = await Promise.all([
    checkBudget(c, { withUsage: true }),
    probeClasses(c, classes),
  ])

  const objects: Record<string, ProbeReport> = {}
  for (const { name, status, latencyMs, reason } of probes) {
    objects[name] = { ok: status === 'ok', latencyMs, reason }
  }

  const decidingCheck = probes.find(({ status }) => status !== 'ok') ?? budgetCheck
  const budgetStatus = budgetCheck.value

  return respond(c, decidingCheck, {
    uptimeMs,
    warning: budgetWarning(budgetStatus),
    objects,
    budget: budgetStatus && describeUsage(budgetStatus),
  })
}

function describeUsage({ usage, lowNetworks }: BudgetStatus): BudgetUsage | undefined {
  return (
    usage && {
      rowsToday: usage.today.rows,
      bytesToday: usage.today.bytes,
      storedBytes: usage.storedBytes,
      lowNetworks,
    }
  )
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
