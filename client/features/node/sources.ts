// The sources through which `findPeers` gets addresses from DNS, from the DHT, and from a contract
// on an Ethereum-compatible blockchain, which is read through any JSON-RPC node.

import dns from 'node:dns/promises'
import { addressText, parseAddress } from '../../../protocol/features/node/addresses.ts'
import type { Waypost } from '../../core/index.ts'
import { leaseClockMs } from '../../core/internals.ts'
import { requireDht } from '../../dht/index.ts'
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
export function dhtSource(waypost: Waypost, connector: NodeConnector, tag: string): PeerSource {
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

const WORD_BYTES = 32

/**
 * Returns a source for `findPeers()` that calls a contract's view function. The function takes no
 * arguments and returns one string of addresses, separated by white space. `selector` is the
 * function's four-byte selector in hexadecimal.
 *
 * @example
 * const source = contractSource('https://rpc.example', process.env.CONTRACT, process.env.SELECTOR)
 * findPeers(waypost, 'game-servers', { sources: [source] })
 */
export function contractSource(rpcUrl: string, contract: string, selector: string): PeerSource {
  const params = [{ to: contract, data: selector }, 'latest']
  const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_call', params })
  const headers = { 'Content-Type': 'application/json' }

  return {
    name: 'contract',
    async find({ signal }) {
      const response = await fetch(rpcUrl, { method: 'POST', headers, body, signal })
      if (!response.ok) {
        throw new Error(`the JSON-RPC node answered with status ${response.status}`)
      }

      const { result, error } = (await response.json()) as {
        result?: string
        error?: { message: string }
      }
      if (error) {
        throw new Error(`the call to ${contract} failed: ${error.message}`)
      }

      // The Ethereum ABI encodes a string as a word with an offset, a word with the length, and
      // then the text.
      const bytes = Buffer.from(result?.replace(/^0x/i, '') ?? '', 'hex')
      const textStart = 2 * WORD_BYTES
      if (bytes.length < textStart) {
        throw new Error(`the contract at ${contract} did not return a string`)
      }

      // The length fits into the last four bytes of its word.
      const length = bytes.readUInt32BE(textStart - 4)
      const text = bytes.toString('utf8', textStart, textStart + length)
      return text.match(/\S+/g) ?? []
    },
  }
}
