// Collects reports of whether direct WebRTC connections opened, and tells clients which attempts to
// skip because they rarely work between two internet providers and types of NAT. Together with
// its other metrics (isolate-report.ts), an isolate sends the attempts to the metrics service and
// receives the list of attempts to skip. No request therefore waits for the service.
//
// A client could lie about its peer's provider. So the edge gives each client a signed *ticket*
// that names its provider, and a report must include the peer's ticket. A ticket is bound to `tab`,
// the connection id of its client.

import type { AttemptInfo } from '../../protocol/core/edge/bootstrap.ts'
import { NAT_TYPES } from '../../protocol/core/webrtc/paths/nat.ts'
import { getPayer } from '../core/budget.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import * as s from '../core/schema.ts'
import { getBody } from '../core/validation.ts'
import { attemptBuffer } from './attempt-buffer.ts'
import { isMonitoringEnabled } from './isolate-report.ts'
import { listAttemptsToSkip } from './skip-list.ts'
import { getProviderInfo, makeTicket, verifyTicket } from './tickets.ts'

/** Maximum size of the request body. Real reports are about 150 bytes. */
const ATTEMPT_REPORT_BYTES_MAX = 512

const nat = s.oneOf(NAT_TYPES)
const AttemptReport = s.object({
  nat,
  peer: s.object({ tab: s.text(), nat, ticket: s.text() }),
  opened: s.flag,
})

export const attemptRoutes: Routes = {
  'POST /v1/attempts': {
    summary: 'Report the outcome of a direct connection attempt',
    priority: 'low',
    access: { right: 'join' },
    query: { network: s.networkName },
    body: s.json("The caller's NAT, the peer, and whether the connection opened", AttemptReport),
    bytesMax: ATTEMPT_REPORT_BYTES_MAX,
    responses: {
      204: {
        description: 'The report was received. It may be ignored if the caller has sent too many',
      },
    },
    errors: { 400: ['malformed'] },
    handler: reportAttempt,
  },
}

/** The schema of `attempts` in the bootstrap response, which a client fetches when it starts. */
export const attemptsField = s.optional(
  s.described(
    "Present if the request has `tab` and the edge knows the caller's provider",
    s.object({
      ticket: s.described(
        "A signed statement of the caller's provider, which peers include in their reports",
        s.text(),
      ),
      rarelyWorking: s.described(
        "Kinds of attempts to skip: the caller's NAT, and the peer's provider and NAT",
        s.list(s.text()),
      ),
    }),
  ),
)

/** Resolves to that field: the caller's ticket, and the attempts that it should skip. */
export async function attemptInfo(c: EdgeContext): Promise<{ readonly attempts?: AttemptInfo }> {
  const tab = c.req.query('tab')
  if (tab === undefined || !isMonitoringEnabled(c.env)) {
    return {}
  }

  const providerInfo = await getProviderInfo(c)
  if (providerInfo === undefined) {
    return {}
  }

  const ticket = await makeTicket(c, providerInfo, tab)
  return { attempts: { ticket, rarelyWorking: listAttemptsToSkip(providerInfo.provider) } }
}

async function reportAttempt(c: EdgeContext): Promise<Response> {
  const { nat, opened, peer } = getBody(c, AttemptReport)
  const peerProvider = await verifyTicket(c, peer.ticket, peer.tab)
  if (!peerProvider) {
    return refuse(
      c,
      400,
      'malformed',
      'the ticket is invalid, has expired, or belongs to another peer',
    )
  }

  const ownProvider = await getProviderInfo(c)
  if (ownProvider !== undefined && isMonitoringEnabled(c.env)) {
    // The metrics service limits the rows that each client makes it write. `payer` is the client.
    const payer = await getPayer(c)
    const ownEnd = { ...ownProvider, nat }
    const peerEnd = { ...peerProvider, nat: peer.nat }
    attemptBuffer.add({ ends: [ownEnd, peerEnd], opened, payer })
  }

  return c.body(null, 204)
}
