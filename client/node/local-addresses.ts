// Finds this machine's addresses, and decides which addresses a peer is allowed to make us dial.

import { BlockList, isIP } from 'node:net'
import { networkInterfaces } from 'node:os'
import type { Address } from '../../protocol/node/addresses.ts'
import { type FeatureHost, nowMs } from '../core/index.ts'

/**
 * How long our public address is cached, and how long a connection attempt waits for the edge to
 * report it.
 */
const ADDRESS_VALID_MS = 60_000
const ADDRESS_AWAITED_MS = 2_000

export const LOOPBACK = '127.0.0.1'

/** Loopback, link-local and multicast addresses, and cloud metadata services. */
const FORBIDDEN = new BlockList()
for (const range of [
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
]) {
  const [network = '', prefix] = range.split('/')
  FORBIDDEN.addSubnet(network, Number(prefix), familyOf(network))
}

function familyOf(host: string): 'ipv4' | 'ipv6' {
  return host.includes(':') ? 'ipv6' : 'ipv4'
}

/** Returns this machine's addresses, IPv4 first, or the loopback address if it has no network. */
export function interfaceHosts(): readonly string[] {
  const all = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? [])
  const hosts = all
    .filter(({ internal, scopeid }) => !internal && !scopeid)
    .map(({ address }) => address)

  return hosts.length === 0 ? [LOOPBACK] : hosts.sort((one, other) => isIP(one) - isIP(other))
}

/** Returns true if the IPv4 address is in the subnet of an interface. */
export function isOnLink(host: string): boolean {
  const subnets = new BlockList()
  for (const { address, cidr, family } of Object.values(networkInterfaces()).flatMap(
    (all) => all ?? [],
  )) {
    if (family === 'IPv4' && cidr) {
      subnets.addSubnet(address, Number(cidr.split('/')[1]))
    }
  }

  return subnets.check(host)
}

/**
 * Returns true for ports that a peer must not make us dial. Browsers refuse the same ports for ICE.
 */
export const isSystemPort = (port: number) =>
  !((port >= 1_024 && port <= 65_535) || port === 80 || port === 443)

/**
 * Returns true if a peer may make us dial this address. Host names are refused, so that a peer
 * cannot trigger DNS requests.
 */
export function mayDial({ host, port }: Address): boolean {
  if (isIP(host) === 0 || isSystemPort(port)) {
    return false
  }

  return (
    !FORBIDDEN.check(host, familyOf(host)) ||
    (host === LOOPBACK && interfaceHosts().includes(LOOPBACK))
  )
}

/** This client's public IP address, as seen by the edge. */
export class PublicHost {
  /** The address that the edge last reported. */
  known: string | undefined
  readonly #host: FeatureHost
  #request: Promise<void> = Promise.resolve()
  #validUntilMs = 0

  constructor(host: FeatureHost) {
    this.#host = host
  }

  /** Requests our address from the edge, unless the cached one is still fresh. Never rejects. */
  async refresh(): Promise<void> {
    if (nowMs() >= this.#validUntilMs) {
      this.#validUntilMs = nowMs() + ADDRESS_VALID_MS
      const waited = new Promise<void>((resolve) => setTimeout(resolve, ADDRESS_AWAITED_MS).unref())
      this.#request = Promise.race([
        this.#fetch().catch(this.#host.report.failure('requesting our public address')),
        waited,
      ])
    }

    await this.#request
  }

  async #fetch(): Promise<void> {
    const response = await this.#host.edge.fetch('v1/address', {
      isBackground: true,
      signal: this.#host.signal,
    })
    const { address } = await response.json()
    if (typeof address === 'string' && mayDial({ host: address, port: 443 })) {
      this.known = address
    }
  }
}
