// Finds the kind of NAT from the candidates of a browser. ice-candidates.ts gathers them.
//
// Behind a NAT, a STUN server sees another address than the device has: a candidate of type srflx. If two servers see the same port, the NAT
// uses one port for all destinations, and peers can connect to it. If they see two ports, the NAT is "symmetric": each connection needs a new
// port, which the peer cannot predict. A browser reports each address once, so one candidate from two servers that both answered means one port.

import type { Finding } from './finding.ts'
import { shortAddress } from './finding.ts'

export interface Candidate {
  readonly type: string
  readonly address: string
  readonly port: number
  readonly foundation: string
}

export interface Gathered {
  readonly candidates: readonly Candidate[]
  /** The browser was done in time: every server has answered, or refused. */
  readonly finished: boolean
  /** Servers that did not answer, as the browser says. */
  readonly errors: number
  /** How many STUN servers were asked. */
  readonly servers: number
}

export type Udp = 'none-asked' | 'blocked' | 'no-nat' | 'endpoint-independent' | 'symmetric' | 'behind-nat'

export function udpOf({ candidates, finished, errors, servers }: Gathered): Udp {
  if (servers === 0) return 'none-asked'
  const mapped = candidates.filter(({ type }) => type === 'srflx')
  // All servers answered, and saw the address that the device has.
  if (mapped.length === 0) return finished && errors === 0 && candidates.length > 0 ? 'no-nat' : 'blocked'
  const doors = new Map<string, Set<number>>()
  for (const { foundation, address, port } of mapped) {
    // Group by foundation, because each network interface has its own mapping.
    const place = `${foundation} ${address}`
    doors.set(place, (doors.get(place) ?? new Set()).add(port))
  }
  if ([...doors.values()].some((ports) => ports.size > 1)) return 'symmetric'
  return servers > 1 && finished && errors === 0 ? 'endpoint-independent' : 'behind-nat'
}

const RELAYED = 'Links go through the relay, and are still encrypted.'

export const UDP_UNKNOWN: Finding = {
  id: 'udp',
  title: 'UDP, NAT and TURN',
  state: 'warn',
  what: 'Cannot be checked, because the edge did not name its STUN and TURN servers.',
}

export function udpFinding(udp: Udp, { candidates }: Gathered): Finding {
  const title = 'UDP'
  const seen = candidates.find(({ type }) => type === 'srflx')
  const from = seen === undefined ? '' : ` Others see this browser at ${shortAddress(seen.address)}.`
  if (udp === 'none-asked')
    return {
      id: 'udp',
      title,
      state: 'warn',
      what: 'This edge has no STUN server, so browsers connect directly only within one network.',
      advice: 'The operator of the edge can set ICE_SERVERS.',
    }
  if (udp === 'blocked')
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

export function natFinding(udp: Udp): Finding {
  const title = 'NAT'
  const finding = (state: Finding['state'], what: string, advice?: string): Finding => ({
    id: 'nat',
    title,
    state,
    what,
    ...(advice !== undefined && { advice }),
  })
  switch (udp) {
    case 'no-nat':
      return finding('ok', 'None. This device has a public address.')
    case 'endpoint-independent':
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
    case 'behind-nat':
      return finding(
        'ok',
        'There is a NAT. Its kind is unknown, because only two STUN servers can show it. Most kinds allow direct connections.',
      )
    case 'none-asked':
    case 'blocked':
      return finding('warn', 'Cannot be checked without an answer from a STUN server.')
  }
}
