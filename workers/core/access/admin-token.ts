// Checks the deployment's ADMIN_TOKEN in constant time, and records each use of it in the audit
// log. We do not block IP addresses after failed attempts, because a random token cannot be guessed
// and the administrator might share an address with the attacker.

import type { Context, Next } from 'hono'
import { routePath } from 'hono/route'
import * as v from 'valibot'
import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import { equalMacs } from '../../../protocol/core/crypto/equal-macs.ts'
import { findQuotaProblem } from '../../../protocol/core/edge/allowance/quota.ts'
import {
  AUDIT_DUPLICATE_WINDOW_MS,
  AUDIT_PAGE_MAX,
  AUDIT_VALUE_LENGTH_MAX,
  type AuditDetails,
  type AuditService,
} from '../../../protocol/core/edge/audit.ts'
import { serviceClient } from '../../../protocol/core/edge/service-object.ts'
import { getAddressOrPrefix } from '../client-address.ts'
import { hashText } from '../edge-keys.ts'
import { findUnlistedNetwork } from '../enabled.ts'
import type { EdgeContext, Route } from '../feature.ts'
import { logFailure } from '../metrics/log.ts'
import { refuse } from '../refusal.ts'
import { route } from '../route.ts'
import * as s from '../schema.ts'
import { BEARER, readBearer } from './credentials.ts'
import { isPublicPageAtLocalEdge } from './own-origin.ts'

export async function refuseUnlessAdmin(c: EdgeContext): Promise<Response | undefined> {
  if (c.get('settings').ADMIN_TOKEN === undefined) {
    return refuse(c, 501, 'admin-off', 'the admin routes are disabled; set the secret ADMIN_TOKEN')
  }

  const presented = readBearer(c.req.raw)
  if (presented === undefined) {
    const message = 'only an administrator may do this; send Authorization: Bearer <ADMIN_TOKEN>'
    return refuse(c, 401, 'admin-missing', message, BEARER)
  }

  if (!(await isAdminToken(c, presented))) {
    return refuse(c, 403, 'admin-wrong', 'this is not the ADMIN_TOKEN of this edge')
  }

  await recordAdminRequest(c)
  return undefined
}

export async function isAdminToken(c: EdgeContext, presented: string): Promise<boolean> {
  const expected = c.get('settings').ADMIN_TOKEN
  if (expected === undefined) {
    return false
  }

  // Hashing gives both values the same length, so the comparison does not reveal the token's.
  return equalMacs(await hashText(presented), await hashText(expected))
}

/**
 * True if the caller may see peers and rooms without the admin token. A development edge allows
 * this access, except for requests from public websites that the developer happens to visit.
 *
 * It covers only the listed networks, because viewing a network creates objects for it.
 */
export function isViewOpen(c: EdgeContext): boolean {
  const isOpen = c.get('settings').NETWORK_VIEW === 'open' && !isPublicPageAtLocalEdge(c.req.raw)
  return isOpen && findUnlistedNetwork(c) === undefined
}

// ---- the audit log ------------------------------------------------------------------------------

// `refuseUnlessAdmin` calls `recordAdminRequest` before a request's handler runs, so no admin route
// can bypass the log. GET and HEAD requests count as reads, and all others as writes.

/** The part of an audit entry that describes the request. */
interface RequestEntry {
  /** The method and the route's pattern. */
  readonly action: string
  readonly details: AuditDetails
  readonly address: string | null
}

/** The audit entries of write requests that are still being handled. */
const pendingWrites = new WeakMap<EdgeContext, { readonly id: number; details: AuditDetails }>()
/**
 * When each kind of read was last recorded, keyed by its audit entry. This saves an object call for
 * every repeated read.
 */
const recordedReads = new BoundedMap<string, number>(256)

const getAuditLog = (c: EdgeContext) => serviceClient<AuditService>(c.env, 'audit')

/** Records a request. If a write cannot be recorded, this rejects, and the write does not run. */
export async function recordAdminRequest(c: EdgeContext): Promise<void> {
  const entry = describeRequest(c)

  const isRead = c.req.method === 'GET' || c.req.method === 'HEAD'
  if (!isRead) {
    const id = await getAuditLog(c).record(entry, isRead)
    pendingWrites.set(c, { id, details: entry.details })
    return
  }

  // Monitoring tools poll constantly, so we skip a read if we have recently recorded the same one.
  const key = JSON.stringify(entry)
  const lastRecordedAtMs = recordedReads.get(key) ?? 0
  if (Date.now() - lastRecordedAtMs < AUDIT_DUPLICATE_WINDOW_MS) {
    return
  }

  const recorded = getAuditLog(c)
    .record(entry, isRead)
    .then((atMs) => {
      recordedReads.set(key, atMs)
    })

  // An admin route waits for its entry. Other routes that accept the token, such as the metrics,
  // are recorded in the background, because they must also work while the log is unreachable.
  if (c.get('route')?.access === 'admin') {
    await recorded.catch((error: unknown) => logInsteadOfStoring(entry, error))
  } else {
    c.executionCtx.waitUntil(recorded.catch(logFailure('auditing a read')))
  }
}

/**
 * An entry contains only the parameters that the route declares. Headers and bodies are never
 * recorded whole, because they hold tokens and users' data.
 */
function describeRequest(c: EdgeContext): RequestEntry {
  const declaredQuery = c.get('route')?.query ?? {}
  const query = Object.entries(c.req.query()).filter(([name]) => Object.hasOwn(declaredQuery, name))
  const details = toAuditDetails(c, { ...c.req.param(), ...Object.fromEntries(query) })

  return {
    action: `${c.req.method} ${routePath(c as unknown as Context)}`,
    details,
    address: getAddressOrPrefix(c.req.raw) ?? null,
  }
}

/**
 * An exhausted quota must not prevent the administrator from making a backup or reading the audit
 * log, so in that case the entry goes to the Worker's log instead. Any other error is rethrown.
 */
function logInsteadOfStoring(entry: object, error: unknown): void {
  if (findQuotaProblem(error) === undefined) {
    throw error
  }

  // biome-ignore lint/suspicious/noConsole: this is the platform's log
  console.log(JSON.stringify({ level: 'info', audit: entry }))
}

/** Adds values from the request's body to the request's audit entry. */
export function addAuditDetails(c: EdgeContext, values: object): void {
  const write = pendingWrites.get(c)
  if (write !== undefined) {
    write.details = { ...write.details, ...toAuditDetails(c, values) }
  }
}

/**
 * Middleware that adds the response status to a write request's entry. If that fails, the entry is
 * left without a status.
 */
export async function completeAudit(c: EdgeContext, next: Next): Promise<void> {
  await next()

  const write = pendingWrites.get(c)
  if (write !== undefined) {
    await getAuditLog(c)
      .complete(write.id, c.res.status, write.details)
      .catch(logFailure('completing an audit entry'))
  }
}

/**
 * Converts values to audit details. The admin token is redacted, in case somebody pasted it into
 * the wrong field.
 */
function toAuditDetails(c: EdgeContext, values: object): AuditDetails {
  const token = c.get('settings').ADMIN_TOKEN as string
  const redact = (value: unknown) =>
    String(value).replaceAll(token, '[token]').slice(0, AUDIT_VALUE_LENGTH_MAX)

  return Object.fromEntries(Object.entries(values).map(([name, value]) => [name, redact(value)]))
}

const AuditEntry = v.object({
  atMs: s.ms,
  action: s.described('The method and route', v.string()),
  details: v.record(v.string(), v.string()),
  address: v.nullable(v.string()),
  status: s.described(
    'The HTTP status of a write request, or null for a read',
    v.nullable(s.count),
  ),
})

export const auditRoute: Route = route({
  summary: 'List the uses of the admin token',
  access: 'admin',
  priority: 'critical',
  query: {
    before: s.described('`atMs` of the last entry of the previous page', v.optional(s.count)),
  },
  responses: {
    200: s.json(
      `Up to ${AUDIT_PAGE_MAX} entries, newest first`,
      s.titled('Audit', { entries: v.array(AuditEntry) }),
    ),
  },
  async handler(c) {
    const beforeMs = c.req.valid('query').before ?? Number.MAX_SAFE_INTEGER
    const entries = await getAuditLog(c).entries(beforeMs)

    return c.json({ entries })
  },
})

/** The refusals of `refuseUnlessAdmin` by status, for the declaration of a route that calls it. */
export const ADMIN_ERRORS = {
  401: ['admin-missing'],
  403: ['admin-wrong'],
  501: ['admin-off'],
}
