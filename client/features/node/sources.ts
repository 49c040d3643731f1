// The sources through which `findPeers` gets addresses from DNS and from the DHT.

import dns from 'node:dns/promises'
import { addressText, parseAddress } from '../../../protocol/features/node/addresses.ts'
import { requireDht } from '../../dht/index.ts'
import { type BaseWaypost, leaseClockMs } from '../../host/index.ts'
import type { PeerSource } from './api.ts'
import type { NodeConnector } from './connector.ts'
import { mayDial } from './local-addresses.ts'

/** Our DHT entries last an hour, and are renewed after half an hour. */
const DHT_TTL_MS = 3_600_000
/**
 * Maximum number of addresses per peer in the DHT, so that a single peer cannot fill the whole
 * list.
 */
const DHT_ADDRESSES_MAX = 3

/** Reads addresses from a domain's TXT records (`waypost=host:port`) and its SRV records. */
export function dnsSource(domain: string): PeerSource {
  const find = async () => {
    const [texts, services] = await Promise.allSettled([
      dns.resolveTxt(`_waypost.${domain}`),
      dns.resolveSrv(`_waypost._tcp.${domain}`),
    ])
    if (texts.status === 'rejected' && services.status === 'rejected') {
      const problem = `no TXT record at _waypost.${domain}, and no SRV record at _waypost._tcp.${domain}`
      throw new Error(problem, { cause: texts.reason })
    }

    // DNS splits a long text into parts.
    const fromTexts = fulfilledItems(texts)
      .map((parts) => parts.join(''))
      .flatMap((text) => /^waypost=(.*)/.exec(text)?.[1] ?? [])
    const fromServices = fulfilledItems(services).map(({ name, port }) => `${name}:${port}`)

    return [...fromTexts, ...fromServices]
  }

  return { name: 'dns', find }
}

/**
 * Finds peers through the DHT. `tag` is derived from the group name that was passed to `findPeers`.
 * Each peer registers under that tag, and publishes its addresses in a signed record.
 */
export function dhtSource(waypost: BaseWaypost, connector: NodeConnector, tag: string): PeerSource {
  const dht = requireDht(waypost)
  const name = `waypost/node/${tag}`
  let published = { text: '', renewAtMs: 0 }

  const publish = async (signal: AbortSignal) => {
    await connector.refreshPublicIp()

    const text = connector.addresses.slice(0, DHT_ADDRESSES_MAX).map(addressText).join(' ')
    const isUpToDate = text === published.text && leaseClockMs() < published.renewAtMs
    if (isUpToDate) {
      return
    }

    await dht.publish(name, text, { ttlMs: DHT_TTL_MS, signal })
    await dht.register(name, { ttlMs: DHT_TTL_MS, signal })
    published = { text, renewAtMs: leaseClockMs() + DHT_TTL_MS / 2 }
  }

  const resolveAddresses = async (peer: string, signal: AbortSignal) => {
    const { value } = await dht.resolve(peer, name, { signal })
    const addresses = String(value).split(' ', DHT_ADDRESSES_MAX).map(parseAddress)

    // A peer must not make claims about other peers, so we skip addresses that include an id, and
    // put the publisher's own id in front of the rest.
    return addresses
      .filter((address) => address !== undefined)
      .filter((address) => address.id === undefined && mayDial(address))
      .map((address) => `${peer}@${addressText(address)}`)
  }

  const find = async ({ signal }: { readonly signal: AbortSignal }) => {
    await publish(signal)

    const registered = await dht.discover(name, { signal })
    const others = registered.filter(({ peer }) => peer !== waypost.id)
    const answers = await Promise.allSettled(
      others.map(({ peer }) => resolveAddresses(peer, signal)),
    )

    // We skip a peer whose record cannot be resolved in time, because anyone can register without
    // publishing one. If a timeout leaves us with nothing, the query fails, so that the finder
    // keeps the previous addresses.
    const addresses = answers.flatMap(fulfilledItems)
    if (addresses.length === 0) {
      signal.throwIfAborted()
    }

    return addresses
  }

  return { name: 'dht', find }
}

function fulfilledItems<Item>(result: PromiseSettledResult<Item[]>): Item[] {
  return result.status === 'fulfilled' ? result.value : []
}
