// Predicts the public ports that a symmetric NAT will assign next.
//
// A symmetric NAT uses a new public port for every destination, so the port that a STUN server
// reports is useless to a peer. Some of these NATs assign ports with a constant step. Two STUN
// requests that leave back to back reveal both that step and the current position. The peer behind
// the NAT then announces the following ports as ordinary ICE candidates. Its own connectivity
// checks open those ports, and the other peer's checks find the one that was opened towards it. The
// other peer predicts nothing, so it can be a browser.
//
// If both peers are behind such NATs, every check uses up a port. Two checks meet only if each is
// aimed at the port from which the other one leaves. If both peers went through their lists in the
// same order, a single unrelated flow would shift one side's ports, and every pair of checks would
// miss. So the answerer announces every second port first, which makes one side catch up with the
// other. If unrelated flows have used up `a` ports of the offerer and `b` of the answerer, the
// offerer's check number a + b meets the answerer's check number 2a + b, counting from zero.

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
 * assigns them in a regular pattern. `mapped` lists the public addresses that STUN servers saw.
 */
export function findPortStep(mapped: readonly Address[]): number | undefined {
  const [previous, last] = mapped.slice(-2)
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
export function predictedCandidates(mapped: readonly Address[], isOfferer: boolean): string[] {
  const step = findPortStep(mapped)
  const last = mapped.at(-1)
  if (step === undefined || last === undefined) {
    return []
  }

  // The answerer lists every second port first, for the reason at the top of this file.
  const flows = [...Array(PREDICTED_PORTS).keys()]
  if (!isOfferer) {
    flows.sort((one, other) => (one % 2) - (other % 2))
  }

  const ports = flows
    .map((flow) => last.port + (flow + 1) * step)
    .filter((port) => port > 0 && port <= 65_535)

  return ports.map(
    (port, rank) =>
      `candidate:p${rank} 1 UDP ${PRIORITY - rank} ${last.host} ${port} typ srflx raddr 0.0.0.0 rport 0`,
  )
}
