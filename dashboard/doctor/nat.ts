// Puts the type of NAT into words.

import type { Gathered, NatType } from '../../protocol/core/webrtc/paths/nat.ts'
import type { Finding } from './finding.ts'
import { shortAddress } from './finding.ts'

const RELAYED = 'Links go through the relay, and are still encrypted.'

export const UDP_UNKNOWN: Finding = {
  id: 'udp',
  title: 'UDP, NAT and TURN',
  state: 'warn',
  what: 'Cannot be checked, because the edge did not name its STUN and TURN servers.',
}

export function udpFinding(nat: NatType, { candidates, servers }: Gathered): Finding {
  const title = 'UDP'
  const seen = candidates.find(({ type }) => type === 'srflx')
  const from = seen === undefined ? '' : ` Others see this browser at ${shortAddress(seen.address)}.`
  if (servers === 0)
    return {
      id: 'udp',
      title,
      state: 'warn',
      what: 'This edge has no STUN server, so browsers connect directly only within one network.',
      advice: 'The operator of the edge can set ICE_SERVERS.',
    }
  if (nat === 'udp-blocked')
    return {
      id: 'udp',
      title,
      state: 'bad',
      what: `No STUN server answered, so this network blocks UDP. ${RELAYED}`,
      advice:
        'A firewall or VPN may be the reason. Another network, or a TURN server on port 443, allows direct connections.',
    }
  return { id: 'udp', title, state: 'ok', what: `A STUN server answered, so UDP works.${from}` }
}

export function natFinding(nat: NatType, { servers }: Gathered): Finding {
  const title = 'NAT'
  const finding = (state: Finding['state'], what: string, advice?: string): Finding => ({
    id: 'nat',
    title,
    state,
    what,
    ...(advice !== undefined && { advice }),
  })
  switch (servers === 0 ? 'udp-blocked' : nat) {
    case 'open':
      return finding('ok', 'None. This device has a public address.')
    case 'cone':
      return finding(
        'ok',
        'Peers can reach this browser: it uses the same port for all servers (endpoint-independent).',
      )
    case 'symmetric':
      return finding(
        'warn',
        'It uses another port for each server (symmetric). Peers behind a strict NAT cannot connect directly.',
        'With TURN they can. Otherwise the relay carries their messages.',
      )
    case 'unknown':
      return finding(
        'ok',
        'There is a NAT. Its kind is unknown, because only two STUN servers can show it. Most kinds allow direct connections.',
      )
    case 'udp-blocked':
      return finding('warn', 'Cannot be checked without an answer from a STUN server.')
  }
}
