// Takes reports of direct attempts, and tells clients which attempts are hopeless. An isolate exchanges both with the metrics service when
// it sends its own report (isolate-report.ts), so no request waits for the service.

import type { AttemptInfo } from '../../protocol/core/edge/bootstrap.ts'
import { ATTEMPT_REPORTS_MAX } from '../../protocol/core/webrtc/paths/limits.ts'
import { NAT_TYPES } from '../../protocol/core/webrtc/paths/nat.ts'
import { ATTEMPT_REPORT_BYTES_MAX, ATTEMPTS_WAITING_MAX } from '../../protocol/monitoring/limits.ts'
import { payerOf } from '../core/budget.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import {
  described,
  flag,
  json,
  list,
  networkName,
  object,
  oneOf,
  optional,
  type TypeOf,
  text,
} from '../core/schema.ts'
import { directAttempts, reportPeriodMs } from './isolate-report.ts'
import { makeTicket, originOf, readTicket } from './tickets.ts'

const nat = oneOf(NAT_TYPES)
const Report = object({ nat, peer: object({ tab: text(), nat, ticket: text() }), opened: flag })

export const attemptRoutes: Routes = {
  'POST /v1/attempts': {
    summary: 'Report how a direct attempt ended',
    priority: 'low',
    access: { right: 'join' },
    query: { network: networkName },
    body: json("The caller's NAT, the peer, and whether the connection opened", Report),
    bytesMax: ATTEMPT_REPORT_BYTES_MAX,
    answers: { 204: { description: 'The report was taken. It may not count' } },
    errors: { 400: ['malformed'] },
    handler: report,
  },
}

export const attemptsField = optional(
  described(
    'If asked for with `tab`, and the edge knows the provider of the caller',
    object({
      ticket: described("Names the caller's provider. Peers show it in their reports", text()),
      hopeless: described(
        "Kinds of attempts to skip: the caller's NAT, and the peer's provider and NAT",
        list(text()),
      ),
    }),
  ),
)

export async function attemptInfo(c: EdgeContext): Promise<{ readonly attempts?: AttemptInfo }> {
  const tab = c.req.query('tab')
  const origin = tab === undefined || reportPeriodMs(c.env) === 0 ? undefined : await originOf(c)
  if (tab === undefined || origin === undefined) return {}
  const ticket = await makeTicket(c, origin, tab)
  return { attempts: { ticket, hopeless: [...(directAttempts.hopeless.get(origin.provider) ?? [])] } }
}

async function report(c: EdgeContext): Promise<Response> {
  const { nat, opened, peer: other } = c.get('body') as TypeOf<typeof Report>
  const peer = await readTicket(c, other.ticket, other.tab)
  if (!peer)
    return refuse(c, 400, 'malformed', "the ticket must be the peer's, from its bootstrap of the last day")
  const own = await originOf(c)
  if (own !== undefined && reportPeriodMs(c.env) > 0) {
    const payer = await payerOf(c)
    const { waiting } = directAttempts
    // One prefix must not fill the list.
    const ofPrefix = waiting.filter(({ ends }) => ends[0].prefix === own.prefix).length
    if (waiting.length < ATTEMPTS_WAITING_MAX && ofPrefix < ATTEMPT_REPORTS_MAX)
      waiting.push({
        ends: [
          { ...own, nat },
          { ...peer, nat: other.nat },
        ],
        opened,
        payer,
      })
  }
  return c.body(null, 204)
}
