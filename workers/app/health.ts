// The health route, which gives the verdict on the edge (protocol/core/edge/verdict.ts). With the
// admin token it also probes one object of each class, which finds a broken deploy before any user
// does. Either way, it says whether this isolate has just refused requests to protect itself.

import * as v from 'valibot'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { VERSION } from '../../protocol/core/base/version.ts'
import { findQuotaProblem } from '../../protocol/core/edge/allowance/quota.ts'
import {
  EDGE_STATUSES,
  judge,
  PART_STATUSES,
  PARTS,
  type Verdict,
} from '../../protocol/core/edge/verdict.ts'
import { ADMIN_ERRORS, refuseUnlessAdmin } from '../core/access/admin-token.ts'
import type { EdgeContext, EdgeFeature, Namespace, Route } from '../core/feature.ts'
import { counters, ensureIsolateStarted } from '../core/metrics/counters.ts'
import { type Json, route } from '../core/route.ts'
import * as s from '../core/schema.ts'
import { shedder } from '../rate-limit/load-shedding.ts'

const SHEDDING_REASONS = {
  'in-flight': 'too many requests are in flight',
  flood: 'requests arrive too fast, so each address is limited',
  'slow-bodies': 'too many request bodies are unfinished, so further slow ones are refused',
}

const PROBE_SCHEMA = v.union([
  v.object({ ok: v.literal(true), latencyMs: s.ms }),
  v.object({ ok: v.literal(false), latencyMs: s.ms, reason: v.string() }),
])
type Probes = Record<string, Json<typeof PROBE_SCHEMA>>

const PART_SCHEMA = v.object({ status: v.picklist(PART_STATUSES), reason: v.optional(v.string()) })

export const PARTS_SCHEMA = s.described(
  'The status of each part of the edge. It is `degraded` while only some of its objects fail',
  v.object(v.entriesFromList(PARTS, PART_SCHEMA)),
)

export function healthRoute(features: readonly EdgeFeature[]): Route {
  const classes: Classes = Object.assign({}, ...features.map((feature) => feature.objects))
  const bodySchema = s.titled('Health', {
    status: v.picklist([...EDGE_STATUSES, 'overloaded']),
    reason: s.described('The cause, if the status is not `ok`', v.optional(v.string())),
    shedding: s.described(
      'Why requests were refused in the last ten seconds',
      v.optional(v.string()),
    ),
    parts: PARTS_SCHEMA,
    version: v.string(),
    uptimeMs: s.described('The uptime of this isolate', s.ms),
    objects: s.described(
      'The probe of each class. Included only for requests with the admin token',
      v.optional(v.record(v.string(), PROBE_SCHEMA)),
    ),
  })

  return route({
    summary: 'Check that this edge works and has quota left',
    description:
      'With the admin token, the check is not cached and reaches an object of each class.',
    access: 'public',
    priority: 'critical',
    responses: {
      200: s.json('The edge is healthy', bodySchema),
      503: s.json(
        'The edge is out of quota, has an outage, is overloaded, or cannot tell',
        bodySchema,
      ),
    },
    errors: ADMIN_ERRORS,
    handler: async (c) => {
      const hasToken = c.req.header('Authorization') !== undefined
      const refusal = hasToken ? await refuseUnlessAdmin(c) : undefined
      if (refusal !== undefined) {
        return refusal
      }

      const health = hasToken
        ? await probeHealth(c, classes)
        : describeHealth(await getVerdict(c, { mayBeCached: true }))
      return c.json(health, health.status === 'ok' ? 200 : 503)
    },
  })
}

async function probeHealth(c: EdgeContext, classes: Classes) {
  const [verdict, probes] = await Promise.all([
    getVerdict(c, { mayBeCached: false }),
    Promise.all(Object.entries(classes).map(([binding, name]) => probeClass(c, binding, name))),
  ])

  const objects: Probes = {}
  for (const { name, latencyMs, failure } of probes) {
    objects[name] = failure
      ? { ok: false, latencyMs, reason: failure.reason }
      : { ok: true, latencyMs }
  }

  const probeFailure = probes.find(({ failure }) => failure !== undefined)?.failure
  return describeHealth(
    verdict.status === 'ok' ? { ...verdict, ...probeFailure } : verdict,
    objects,
  )
}

/** In a build without the monitoring feature, each isolate judges by its own calls. */
async function getVerdict(c: EdgeContext, options: { mayBeCached: boolean }): Promise<Verdict> {
  const feature = c.get('features').find(({ verdict }) => verdict !== undefined)
  return feature?.verdict?.(c, options) ?? judge(counters.callLog.evidence(Date.now()))
}

/** Builds the response from the verdict and this isolate's recent load shedding. */
function describeHealth(verdict: Verdict, objects?: Probes) {
  const cause = shedder.findRecentCause(Date.now())
  const shedding = cause && SHEDDING_REASONS[cause]

  // Only too many requests in flight make the edge count as overloaded. The other causes of
  // shedding affect only the addresses that send too much.
  const isOverloaded = verdict.status === 'ok' && cause === 'in-flight'
  const { status, reason } = isOverloaded
    ? { status: 'overloaded' as const, reason: shedding }
    : verdict

  const { parts } = verdict
  const uptimeMs = Date.now() - ensureIsolateStarted().startedAtMs
  return { status, reason, parts, shedding, version: VERSION, uptimeMs, objects }
}

// ---- probes -------------------------------------------------------------------------------------

/** A healthy object responds in milliseconds, and uptime monitors give up after a few seconds. */
const PROBE_TIMEOUT_MS = 3_000
/** The name of the object that is probed. It cannot collide with a network's name. */
const PROBED_NAME = '/health'

/** The names of the Durable Object classes, keyed by binding. */
type Classes = Readonly<Record<string, string>>
type ProbedNamespace = Namespace<{ probe(): Promise<unknown> }>

/** Never rejects. */
async function probeClass(c: EdgeContext, binding: string, name: string) {
  const namespace: ProbedNamespace = Reflect.get(c.env, binding)
  const beganAtMs = Date.now()

  try {
    await withDeadline(namespace.getByName(PROBED_NAME).probe(), PROBE_TIMEOUT_MS, () => {
      throw new ProbeTimeout()
    })
    return { name, latencyMs: Date.now() - beganAtMs }
  } catch (error) {
    return { name, latencyMs: Date.now() - beganAtMs, failure: describeFailure(error) }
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

  return { status: 'unavailable', reason: 'the object failed' }
}
