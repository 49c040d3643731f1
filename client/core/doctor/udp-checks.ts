// The doctor's checks for direct connections: whether UDP works, which type of NAT the device is
// behind, and whether TURN works.

import { milliseconds } from '../../../protocol/core/base/format.ts'
import type { IceServer, TurnCredentials } from '../../../protocol/core/edge/bootstrap.ts'
import { type NatType, stunUrls } from '../../../protocol/core/webrtc/paths/nat.ts'
import type { Examination, Findings, ObservedNat, TurnResult } from './examination.ts'
import { type Finding, outcomes, shortAddress } from './finding.ts'
import { request } from './request.ts'

export const RELAYED =
  'Messages that cannot be sent directly go through the edge’s relay, and are still encrypted.'

const udp = outcomes('udp', 'UDP')
const nat = outcomes('nat', 'NAT')
const turn = outcomes('turn', 'TURN')

const NAT_NOT_CHECKED = nat.warn('Cannot be checked without a response from a STUN server.')

const NAT_FINDINGS: Readonly<Record<NatType, Finding>> = {
  open: nat.ok('None. This device has a public address.'),
  cone: nat.ok(
    'Endpoint-independent: the NAT uses the same port for all servers, so peers can reach this device.',
  ),
  symmetric: nat.warn(
    'The NAT is symmetric: it uses a different port for each server. Peers behind a strict NAT cannot connect directly.',
    'They can connect through TURN. Without it, their messages go through the relay.',
  ),
  unknown: nat.ok(
    'There is a NAT, but detecting its type takes two STUN servers. Most types allow direct connections.',
  ),
  'udp-blocked': NAT_NOT_CHECKED,
}

/** Checks UDP and the NAT together, because one round of STUN requests reveals both. */
export async function checkUdpAndNat(examination: Examination): Promise<Findings> {
  const { platform, bootstrap } = examination
  if (platform.udp === undefined) {
    return []
  }

  if (bootstrap === undefined) {
    return udp.warn('Cannot be checked without the edge’s list of STUN and TURN servers.')
  }

  if (stunUrls(bootstrap.iceServers).length === 0) {
    const noServer = udp.warn(
      'This edge has no STUN server, so direct connections only work within one local network.',
      'The operator of the edge can set ICE_SERVERS.',
    )
    return [noServer, NAT_NOT_CHECKED]
  }

  let observed: ObservedNat
  try {
    observed = await platform.udp.observeNat(bootstrap.iceServers)
  } catch (error) {
    return [udp.warn(`Could not ask any STUN server: ${(error as Error).message}`), NAT_NOT_CHECKED]
  }

  examination.nat = observed.type

  // Silence does not prove that UDP is blocked if the browser was busy, or the device has IPv6.
  const isInconclusive = observed.type === 'unknown' && observed.publicAddress === undefined
  if (isInconclusive) {
    return [udp.warn('No STUN server responded in time, but UDP may still work.'), NAT_NOT_CHECKED]
  }

  return [udpFinding(observed), NAT_FINDINGS[observed.type]]
}

function udpFinding({ type, publicAddress }: ObservedNat): Finding {
  if (type === 'udp-blocked') {
    return udp.bad(
      `No STUN server responded, so this network probably blocks UDP. ${RELAYED}`,
      'A firewall or VPN may be the cause. Try another network, or add a TURN server on port 443.',
    )
  }

  const address = publicAddress ? ` Your public address is ${shortAddress(publicAddress)}.` : ''
  return udp.ok(`A STUN server responded, so UDP works.${address}`)
}

/** Checks that the edge issues TURN credentials, and that the TURN server accepts them. */
export async function checkTurn(examination: Examination): Promise<Findings> {
  const { platform, bootstrap, credentials } = examination
  if (platform.udp === undefined || bootstrap === undefined) {
    return []
  }

  const offersTurn = bootstrap.turn === true || includesTurn(bootstrap.iceServers)
  if (!offersTurn) {
    return missingTurnFinding(examination.nat)
  }

  if (credentials === undefined) {
    return turn.warn('Cannot be checked without access to the edge.')
  }

  const reply = await request<TurnCredentials>(platform, 'v1/turn', credentials)
  if ('failure' in reply) {
    return turn.bad(
      `Could not get credentials. ${reply.failure.what} ${RELAYED}`,
      'The operator of the edge should check its TURN settings.',
    )
  }

  examination.turnServers = reply.body.iceServers
  return turnFinding(await platform.udp.testTurn(reply.body.iceServers))
}

function includesTurn(servers: readonly IceServer[]): boolean {
  return servers.flatMap(({ urls }) => urls).some((url) => url.startsWith('turn'))
}

function missingTurnFinding(type: NatType | undefined): Finding {
  const isStrict = type === 'symmetric' || type === 'udp-blocked'
  const where = isStrict ? 'behind strict NATs, such as this network’s' : 'behind strict NATs'

  return turn.warn(
    `This edge has no TURN server, so calls will fail ${where}. ${RELAYED}`,
    'If the app has calls, the operator of the edge should add one. See docs/operations.md.',
  )
}

export function turnFinding(result: TurnResult): Finding {
  switch (result.kind) {
    case 'works':
      return result.echoMs === undefined
        ? turn.ok('Works.')
        : turn.ok(`Works. A message through it took ${milliseconds(result.echoMs)} ms.`)
    case 'refused':
      return turn.bad(
        'The server refuses the credentials.',
        'Check that it has the same secret as the edge.',
      )
    case 'silent':
      return turn.bad('The server does not answer.', 'This network may block it, or it is down.')
    case 'failed':
      return turn.bad(
        `The server does not relay data. ${RELAYED}`,
        result.reason ??
          'Either this network blocks it, in which case TURN over TLS on port 443 would help, or the edge has the wrong TURN secret.',
      )
    case 'unresolved':
      return turn.bad(
        `Could not find an IPv4 address for the server: ${result.reason}`,
        'Check that this network resolves its name, and that the edge has the right TURN_URLS.',
      )
    case 'untestable':
      return turn.skipped('There are credentials, but no server to test them with over UDP.')
  }
}
