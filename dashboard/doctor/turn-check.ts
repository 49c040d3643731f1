// Checks that the edge gives TURN credentials, and that the TURN server transfers data.

import { parseIceServers } from '../../protocol/core/edge/bootstrap.ts'
import type { NatType } from '../../protocol/core/webrtc/paths/nat.ts'
import { isRecord, textOr } from '../edge/json.ts'
import { milliseconds } from '../format.ts'
import type { Finding } from './finding.ts'
import { loopback } from './turn-loopback.ts'

const ANSWER_MS = 10_000
const RELAY = 'Messages that cannot go directly go through Waypost’s relay.'

export async function turnFinding(
  network: string,
  offered: boolean,
  pass: string | undefined,
  nat: NatType | undefined,
): Promise<Finding> {
  const finding = (state: Finding['state'], what: string, advice?: string): Finding => ({
    id: 'turn',
    title: 'TURN',
    state,
    what,
    ...(advice !== undefined && { advice }),
  })
  if (!offered) {
    if (nat === 'symmetric' || nat === 'udp-blocked')
      return finding(
        'warn',
        `This edge has no TURN server, and this network needs one for direct connections. ${RELAY}`,
        'The operator of the edge can add one, as docs/operations.md describes.',
      )
    return finding('ok', `This edge has no TURN server. ${RELAY}`)
  }
  if (pass === undefined) return finding('warn', 'Cannot be checked without access to the edge.')
  const answer = await credentials(network, pass)
  if (typeof answer === 'string')
    return finding(
      'bad',
      `The edge gives no credentials: ${answer}. ${RELAY}`,
      'The operator of the edge should check its TURN settings.',
    )
  const ms = await loopback(answer)
  if (ms !== undefined) return finding('ok', `Works. A message through it took ${milliseconds(ms)} ms.`)
  return finding(
    'bad',
    `The TURN server transfers no data. ${RELAY}`,
    'Either this network blocks it, and TURN over TLS on port 443 would help. Or the edge has a wrong secret for it.',
  )
}

async function credentials(network: string, pass: string) {
  try {
    const response = await fetch(`v1/turn?network=${encodeURIComponent(network)}`, {
      cache: 'no-store',
      headers: { Authorization: `Bearer ${pass}` },
      signal: AbortSignal.timeout(ANSWER_MS),
    })
    const body: unknown = await response.json()
    if (!isRecord(body)) return 'its answer is invalid'
    if (!response.ok)
      return textOr(isRecord(body.error) ? body.error.message : undefined, `status ${response.status}`)
    return parseIceServers(body.iceServers) ?? 'its answer is invalid'
  } catch {
    return 'no answer'
  }
}
