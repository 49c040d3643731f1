// Predicts the public ports that a symmetric NAT will assign next.
//
// A symmetric NAT uses a new public port for every destination, so the port that a STUN server
// reports is useless to a peer. Some of these NATs assign ports with a constant step. Two STUN
// requests that leave back to back reveal both that step and the current position. The peer behind
// the NAT then announces the following ports as ordinary ICE candidates. Its own connectivity
// checks open those ports, and the other peer's checks find the one that was opened towards it. The
// other peer predicts nothing, so it can be a browser.

import type { Address } from './addresses.ts'

/**
 * How many ports a peer announces. The prediction fails if other flows use up this many ports
 * before the checks start.
 */
export const PREDICTED_PORTS = 12
/**
 * Ports that are further apart than this are taken to be random. A random NAT passes this test
 * about once in 2,000 times.
 */
const STEP_MAX = 16
/**
 * The ICE priority of a server-reflexive candidate (RFC 8445, section 5.1.2), which ranks below a
 * LAN address and above TURN.
 */
const PRIORITY = 100 * 2 ** 24

/**
 * Returns the step between the public ports of consecutive flows, or undefined unless the NAT
 * assigns them in a regular pattern. `observed` lists the public addresses that STUN servers saw.
 */
export function findPortStep(observed: readonly Address[]): number | undefined {
  const [previous, last] = observed.slice(-2)
  if (previous === undefined || last === undefined || previous.host !== last.host) {
    return undefined
  }

  const step = last.port - previous.port
  return step !== 0 && Math.abs(step) <= STEP_MAX ? step : undefined
}

/**
 * Returns ICE candidates for the ports that follow the observed ones, in the order in which the
 * peer should check them.
 */
export function predictedCandidates(observed: readonly Address[], isOfferer: boolean): string[] {
  const step = findPortStep(observed)
  const last = observed.at(-1)
  if (step === undefined || last === undefined) {
    return []
  }

  const ports = stepsAhead(isOfferer)
    .map((steps) => last.port + steps * step)
    .filter((port) => port > 0 && port <= 65_535)

  return ports.map(
    (port, rank) =>
      `candidate:p${rank} 1 UDP ${PRIORITY - rank} ${last.host} ${port} typ srflx raddr 0.0.0.0 rport 0`,
  )
}

/**
 * Returns how many steps each announced port lies past the last observed one. The peer that sent
 * the WebRTC offer announces 1, 2, 3, …, and the one that answers announces 1, 3, 5, …, 2, 4, 6, ….
 *
 * The orders differ for the case that both peers are behind symmetric NATs. Each check then leaves
 * from a new port, and two checks meet only if each is aimed at the port from which the other one
 * leaves. With equal orders, one unrelated flow would shift a side's ports, and all checks would
 * miss. Skipping ports lets one side catch up. For example, if the offerer has lost its port 1:
 *
 *   offerer's checks (from → to)    2 → 1   3 → 3
 *   answerer's checks (from → to)   1 → 1   2 → 2   3 → 3, which meets the offerer's second check
 */
function stepsAhead(isOfferer: boolean): number[] {
  const ascending = Array.from({ length: PREDICTED_PORTS }, (_, index) => index + 1)
  if (isOfferer) {
    return ascending
  }

  const odd = ascending.filter((steps) => steps % 2 === 1)
  const even = ascending.filter((steps) => steps % 2 === 0)
  return [...odd, ...even]
}
