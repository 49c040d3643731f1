// Runs the doctor's checks in the order in which they depend on each other.

import { openParts } from '../../client/core/client-parts.ts'
import { Edges } from '../../client/core/edge/edges.ts'
import { gather } from '../../client/core/webrtc/local-network.ts'
import { DEFAULT_NETWORK as NETWORK } from '../../protocol/core/base/names.ts'
import { type NatType, natOf } from '../../protocol/core/webrtc/paths/nat.ts'
import { cryptoFinding, policyFinding, storageFinding } from './device-checks.ts'
import {
  clockFinding,
  edgeFinding,
  fetchEdgeInfo,
  passFinding,
  socketFinding,
  tokenFinding,
} from './edge-checks.ts'
import { type Finding, reportOf, verdictOf } from './finding.ts'
import { natFinding, turnFinding, UDP_UNKNOWN, udpFinding, webrtcFinding } from './webrtc-checks.ts'

/**
 * Calls `onFinding` with each result as soon as it is known, and resolves to a verdict and a
 * report. The user's token is needed only on a closed edge, and is never part of the report.
 */
export async function runChecks(token: string, onFinding: (finding: Finding) => void) {
  const about = {
    edge: location.host,
    version: 'unknown',
    browser: navigator.userAgent,
    at: new Date(),
  }

  const findings: Finding[] = []

  for await (const finding of checks(token, about)) {
    findings.push(finding)
    onFinding(finding)
  }

  return { verdict: verdictOf(findings), report: reportOf(about, findings) }
}

async function* checks(token: string, about: { version: string }): AsyncGenerator<Finding> {
  const result = await fetchEdgeInfo(NETWORK)
  const info = 'value' in result ? result.value : undefined
  about.version = info?.version.software ?? 'unknown'
  yield edgeFinding(result)

  const firstParts = await openParts(undefined, {
    network: NETWORK,
    notDirect: 'relay-only',
    iceServers: undefined,
    joinTimeoutMs: undefined,
    traceparent: undefined,
  })

  const parts = { ...firstParts, edges: new Edges([new URL('.', location.href)], firstParts) }
  try {
    const { finding, pass } = await passFinding(parts.edges.current, info?.challenge ?? '')
    yield await socketFinding(NETWORK, parts.identity, pass)
    yield finding

    let credentials = pass
    if (info !== undefined && info.access !== 'open' && pass !== undefined) {
      const checked = await tokenFinding(NETWORK, pass, token)
      credentials = checked.credentials
      yield checked.finding
    }

    const webrtc = webrtcFinding()
    yield webrtc

    let nat: NatType | undefined

    // These checks need the edge's list of ICE servers.
    if (webrtc.state === 'ok' && info === undefined) {
      yield UDP_UNKNOWN
    }

    if (webrtc.state === 'ok' && info !== undefined) {
      const gathered = await gather(info.iceServers).catch(() => undefined)
      if (gathered !== undefined) {
        nat = natOf(gathered)
        yield udpFinding(nat, gathered)
        yield natFinding(nat, gathered)
      }

      yield await turnFinding(NETWORK, info.turn === true, credentials, nat)
    }

    yield clockFinding(info?.aheadMs)
    yield cryptoFinding(parts.suite.status)
  } finally {
    parts.edges.close()
    await parts.release()
  }

  yield await storageFinding()
  yield await policyFinding()
}
