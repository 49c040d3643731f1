// Finds this machine's addresses, and decides which addresses a peer is allowed to make us dial.

import { BlockList, isIP } from 'node:net'
import { networkInterfaces } from 'node:os'
import type { Address } from '../../../protocol/features/node/addresses.ts'

const LOOPBACK = '127.0.0.1'

/** Loopback, link-local and multicast addresses, and cloud metadata services. */
const FORBIDDEN_RANGES = [
  '0.0.0.0/8',
  '127.0.0.0/8',
  '169.254.0.0/16',
  '224.0.0.0/3',
  '::/127',
  'fe80::/10',
  'ff00::/8',
  '100.100.100.200/32',
  '168.63.129.16/32',
  'fd00:ec2::254/128',
]

const FORBIDDEN = new BlockList()
for (const range of FORBIDDEN_RANGES) {
  const [network = '', prefix] = range.split('/')
  FORBIDDEN.addSubnet(network, Number(prefix), ipFamily(network))
}

export function ipFamily(host: string): 'ipv4' | 'ipv6' {
  return host.includes(':') ? 'ipv6' : 'ipv4'
}

function interfaceAddresses() {
  return Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? [])
}

/** Returns this machine's addresses, IPv4 first, or the loopback address if it has no network. */
export function interfaceHosts(): readonly string[] {
  // An address with a scope id is link-local, and means nothing to a peer.
  const hosts = interfaceAddresses()
    .filter(({ internal, scopeid }) => !internal && !scopeid)
    .map(({ address }) => address)

  return hosts.length === 0 ? [LOOPBACK] : hosts.sort((one, other) => isIP(one) - isIP(other))
}

/** Returns true if the IPv4 address is in the subnet of an interface. */
export function isOnLink(host: string): boolean {
  const subnets = new BlockList()
  for (const { address, cidr, family } of interfaceAddresses()) {
    if (family === 'IPv4' && cidr) {
      subnets.addSubnet(address, Number(cidr.split('/')[1]))
    }
  }

  return subnets.check(host)
}

/**
 * Returns true for ports that a peer must not make us dial. Browsers refuse the same ports for ICE.
 */
export function isSystemPort(port: number): boolean {
  const isUnprivileged = port >= 1_024 && port <= 65_535
  return !isUnprivileged && port !== 80 && port !== 443
}

/**
 * Returns true if a peer may make us dial this address. Host names are refused, so that a peer
 * cannot trigger DNS requests.
 */
export function mayDial({ host, port }: Address): boolean {
  const isHostName = isIP(host) === 0
  if (isHostName || isSystemPort(port)) {
    return false
  }

  // On a machine without a network, peers can reach each other only through the loopback address.
  if (host === LOOPBACK) {
    return interfaceHosts().includes(LOOPBACK)
  }

  return !FORBIDDEN.check(host, ipFamily(host))
}
