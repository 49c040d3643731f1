// Records each use of the admin token in the audit log, and serves that log.
//
// `refuseUnlessAdmin` records a request before its handler runs, so no admin route can bypass the
// log. An admin route fails if its audit entry cannot be stored, except for a read while a quota is
// exhausted. Other routes that accept the token, such as the metrics, are recorded in the
// background, because they must work during an outage. An entry contains only the parameters that
// its route declares. Headers and bodies are never recorded whole, because they hold tokens and
// users' data.

import type { Next } from 'hono'
import { routePath } from 'hono/route'
import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import {
  AUDIT_DUPLICATE_WINDOW_MS,
  AUDIT_PAGE_MAX,
  AUDIT_VALUE_LENGTH_MAX,
  type AuditDetails,
  type AuditService,
} from '../../protocol/core/edge/audit.ts'
import { findQuotaProblem } from '../../protocol/core/edge/budget/quota.ts'
import { serviceClient } from '../../protocol/core/edge/service-object.ts'
import type { EdgeContext, Route } from './feature.ts'
import { logFailure } from './metrics/log.ts'
import { getAddressOrPrefix } from './middleware/client-address.ts'
import * as s from './schema.ts'

/** The audit entries of write requests that are still being handled. */
const pendingWrites = new WeakMap<EdgeContext, { readonly atMs: number; details: AuditDetails }>()
/**
 * When each kind of read was last recorded, keyed by its audit entry. This saves an object call for
 * every repeated read.
 */
const recordedReads = new BoundedMap<string, number>(256)

const getAuditLog = (c: EdgeContext) => serviceClient<AuditService>(c.env, 'audit')

/** Records a write before it runs. Identical reads are recorded at most once in each interval. */
export async function recordAdminRequest(c: EdgeContext): Promise<void> {
  const { access, query = {} } = c.get('route') ?? {}
  const declared = Object.entries(c.req.query()).filter(([name]) => Object.hasOwn(query, name))
  const details = toAuditDetails(c, { ...c.req.param(), ...Object.fromEntries(declared) })
  const entry = {
    action: `${c.req.method} ${routePath(c)}`,
    details,
    address: getAddressOrPrefix(c.req.raw) ?? null,
  }

  const isRead = c.req.method === 'GET' || c.req.method === 'HEAD'
  if (!isRead) {
    const atMs = await getAuditLog(c).record(entry, isRead)
    pendingWrites.set(c, { atMs, details })
    return
  }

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

  // Only admin routes wait for the entry. The others must also work while the log is unreachable.
  if (access === 'admin') {
    await recorded.catch((error: unknown) => logInsteadOfStoring(entry, error))
  } else {
    c.executionCtx.waitUntil(recorded.catch(logFailure('auditing a read')))
  }
}

/**
 * An exhausted quota must not prevent the administrator from making a backup or reading the audit
 * log, so in that case the entry goes to the Worker's log instead.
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
      .complete(write.atMs, c.res.status, write.details)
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

const AuditEntry = s.object({
  atMs: s.ms,
  action: s.described('The method and route', s.text()),
  details: { type: 'object', additionalProperties: s.text() },
  address: s.nullable(s.text()),
  status: s.nullable(
    s.described('The HTTP status of a write request, or null for a read', s.count),
  ),
})

export const auditRoute: Route = {
  summary: 'List the uses of the admin token',
  access: 'admin',
  priority: 'critical',
  query: { before: s.described('`atMs` of the last entry of the previous page', s.count) },
  responses: {
    200: s.json(
      `Up to ${AUDIT_PAGE_MAX} entries, newest first`,
      s.object({ entries: s.list(AuditEntry) }, 'Audit'),
    ),
  },
  async handler(c) {
    const beforeMs = Number(c.req.query('before') ?? Number.MAX_SAFE_INTEGER)
    const entries = await getAuditLog(c).entries(beforeMs)

    return c.json({ entries })
  },
}
