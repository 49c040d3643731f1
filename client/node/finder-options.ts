// Validates the arguments of `findPeers`.

import { parseAddress } from '../../protocol/node/addresses.ts'
import { checkOptions } from '../core/index.ts'
import type { FindPeersOptions, PeerSource } from './api.ts'

/** How the client was set up by `createClient`. */
interface ClientSetup {
  readonly hasToken: boolean
  readonly hasTcp: boolean
}

/** Throws a TypeError if the arguments are invalid, or do not suit the client's own options. */
export function checkFindPeers(name: string, options: FindPeersOptions, client: ClientSetup): void {
  if (typeof name !== 'string' || name === '') {
    throw new TypeError(
      "findPeers: the second argument must be the name of the group, such as 'printers'",
    )
  }

  checkOptions('findPeers', options, ['mdns', 'edge', 'dht', 'dns', 'list', 'sources', 'accept'])

  const { mdns, dht, dns, list, sources, accept } = options
  for (const flag of ['mdns', 'edge', 'dht'] as const) {
    if (typeof (options[flag] ?? true) !== 'boolean') {
      throw new TypeError(`findPeers: ${flag} must be a boolean`)
    }
  }

  if (dns !== undefined && (typeof dns !== 'string' || !/^[\w.-]+$/.test(dns))) {
    throw new TypeError("findPeers: dns must be a domain, such as 'example.com'")
  }

  if (list !== undefined && !(Array.isArray(list) && list.every(parseAddress))) {
    throw new TypeError(
      "findPeers: list must be an array of addresses, such as ['10.0.0.7:4000'] or ['ID@example.com:4000']",
    )
  }

  const isSource = (source: PeerSource) =>
    typeof source?.name === 'string' && typeof source.find === 'function'
  if (sources !== undefined && !(Array.isArray(sources) && sources.every(isSource))) {
    throw new TypeError('findPeers: sources must be a list of { name, find }')
  }

  if (accept !== undefined && typeof accept !== 'function') {
    throw new TypeError('findPeers: accept must be a function')
  }

  if (client.hasToken && accept === undefined) {
    throw new TypeError(
      'findPeers: discovered peers present no token, so a client with a token must set `accept`',
    )
  }

  const needsTcp = Boolean(mdns || dht || dns || list || sources)
  if (needsTcp && !client.hasTcp) {
    throw new TypeError(
      'findPeers: every source except the edge needs TCP; leave out `tcp: false` and `relayOnly`',
    )
  }
}
