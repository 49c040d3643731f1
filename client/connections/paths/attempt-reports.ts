// Tells the edge whether our attempts to connect directly have succeeded. From these reports, the
// edge learns which kinds of networks can reach each other, so that clients can skip hopeless
// attempts. A *profile* describes the network of one client.

import { attemptKind, type Profile } from '../../../protocol/connections/paths/profile.ts'
import { ATTEMPT_REPORTS_MAX } from '../../../protocol/core/webrtc/paths/limits.ts'
import type { FeatureHost } from '../../core/index.ts'

export type AttemptReporter = (
  own: Profile,
  peer: Profile,
  peerConnectionId: string,
  hasOpened: boolean,
) => void

/**
 * Returns a function that reports an attempt, if that is useful. The *kind* of an attempt is both
 * NAT types and the peer's internet provider. Each kind is reported only once, and an attempt whose
 * kind is unknown, or whose outcome is predictable, is not reported at all.
 */
export function createAttemptReporter(host: FeatureHost): AttemptReporter {
  const reportedKinds = new Set<string>()

  return (own, peer, peerConnectionId, hasOpened) => {
    const kind = attemptKind(own, peer)
    const isAtLimit = reportedKinds.size === ATTEMPT_REPORTS_MAX
    if (kind === undefined || reportedKinds.has(kind) || isAtLimit) {
      return
    }

    reportedKinds.add(kind)

    // The peer's ticket is signed by the edge, and names its provider.
    const body = JSON.stringify({
      nat: own.nat,
      peer: { tab: peerConnectionId, nat: peer.nat, ticket: peer.ticket },
      opened: hasOpened,
    })

    const request = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body }
    host.edge
      .fetch('v1/attempts', { ...request, isBackground: true })
      .catch(host.report.failure('reporting an attempt'))
  }
}
