// The ICE candidates that a peer has sent for one WebRTC connection (rtc-connection.ts). Each one
// makes us send packets to an address of the peer's choice, so we admit only a limited number, and
// none for an address that a peer must not make us dial.

import { SocketAddress } from 'node:net'
import { PREDICTED_PORTS } from '../../protocol/node/port-prediction.ts'
import { ipFamily, mayDial } from './local-addresses.ts'

/** Maximum number of ICE candidates accepted from a peer in one attempt. The rest are ignored. */
const CANDIDATES_MAX = 32
/**
 * Maximum number of a peer's candidates with the same IP address. We cannot verify that the address
 * is the peer's, so a peer could use candidates to aim our connectivity checks at someone else. The
 * limit leaves room for the ports that a peer predicts for its NAT, and a few others.
 */
const CANDIDATES_PER_HOST_MAX = PREDICTED_PORTS + 4

/** Captures the candidate's host and port. */
const UDP_CANDIDATE = /^candidate:\S+ \d+ udp \d+ (\S+) (\d{1,5}) typ /i

export class PeerCandidates {
  /** The IP address of each admitted candidate. */
  readonly #addresses = new Map<string, string>()

  get admitted(): Iterable<string> {
    return this.#addresses.keys()
  }

  /** Records a candidate of the peer. Returns false if it is unusable, known, or over a limit. */
  tryAdmit(candidate: string): boolean {
    // `mayDial` accepts only IP addresses, so it also rejects a browser's mDNS names. The browser's
    // connectivity checks reveal its address anyway.
    const [, host, port] = UDP_CANDIDATE.exec(candidate) ?? []
    if (host === undefined || !mayDial({ host, port: Number(port) })) {
      return false
    }

    if (this.#addresses.has(candidate) || this.#addresses.size === CANDIDATES_MAX) {
      return false
    }

    const address = canonicalHost(host)
    const atAddress = [...this.#addresses.values()].filter((known) => known === address)
    if (atAddress.length === CANDIDATES_PER_HOST_MAX) {
      return false
    }

    this.#addresses.set(candidate, address)
    return true
  }
}

/** An IP address has many spellings in IPv6 notation, which must all count as one address. */
function canonicalHost(host: string): string {
  const { address } = new SocketAddress({ address: host, family: ipFamily(host) })
  return address.replace(/^::ffff:(?=\d+\.)/, '')
}
