// The mDNS source of `findPeers`. It advertises this peer on the local network as a DNS-SD service
// (RFC 6763), and finds the peers that advertise the same tag. The peer's id is not advertised.

import { randomBytes } from 'node:crypto'
import { isIPv4 } from 'node:net'
import type { MulticastDNS, ResponsePacket } from 'multicast-dns'
import { SOURCE_ADDRESSES_MAX, SOURCE_PERIOD_MS } from '../../../protocol/features/node/limits.ts'
import { nowMs } from '../../host/index.ts'
import type { PeerSource } from './api.ts'
import { interfaceHosts, isOnLink, isSystemPort } from './local-addresses.ts'

const SERVICE = '_waypost._tcp.local'
const TTL_MS = 4 * SOURCE_PERIOD_MS
/** Minimum time between two responses, as required by RFC 6762, section 6. */
const ANSWER_SPACING_MS = 1_000
/** New addresses are reported together, so that a flood of answers causes few dials. */
const REPORT_DELAY_MS = 250
/**
 * Maximum number of ports that we remember per host, so that a single host cannot fill the address
 * table.
 */
const PORTS_PER_HOST_MAX = 16

export class Mdns implements PeerSource {
  readonly name = 'mdns'
  readonly #tag: string
  readonly #port: number
  readonly #onChange: (addresses: readonly string[]) => void
  /** The random name of our service instance. It also lets us recognise our own responses. */
  readonly #instanceName = randomBytes(8).toString('hex')
  /** One socket per interface, so that multicast works without a default route. */
  readonly #sockets = new Map<string, MulticastDNS>()
  /** When each address expires. */
  readonly #expiries = new Map<string, number>()
  #answerTimer: ReturnType<typeof setTimeout> | undefined
  #reportTimer: ReturnType<typeof setTimeout> | undefined
  #answeredAtMs = 0
  #error: Error | undefined

  constructor(tag: string, port: number, onChange: (addresses: readonly string[]) => void) {
    this.#tag = tag
    this.#port = port
    this.#onChange = onChange
  }

  /**
   * Sends a query, and resolves to the addresses known so far. Responses to the query are reported
   * as they arrive.
   */
  async find({ signal }: { readonly signal: AbortSignal }): Promise<readonly string[]> {
    const library = await import('multicast-dns').catch((cause) => {
      if (cause.code !== 'ERR_MODULE_NOT_FOUND') {
        throw cause
      }

      throw new Error('run `npm install multicast-dns` to find peers on the local network', {
        cause,
      })
    })

    signal.throwIfAborted()
    this.#updateSockets((host) => library.default({ interface: host, bind: '0.0.0.0' }))

    for (const socket of this.#sockets.values()) {
      socket.query(SERVICE, 'PTR')
    }

    this.#answerSoon()

    // Socket errors arrive as events, when there is no call to reject. We store the last one, and
    // report it here in the next query. What the other interfaces have found still counts.
    const error = this.#error
    this.#error = undefined

    if (error !== undefined) {
      this.#reportSoon()
      throw error
    }

    return this.#currentAddresses()
  }

  /** Forgets the addresses that have expired, and returns the others. */
  #currentAddresses(): string[] {
    for (const [address, untilMs] of this.#expiries) {
      if (untilMs <= nowMs()) {
        this.#expiries.delete(address)
      }
    }

    return [...this.#expiries.keys()]
  }

  close(): void {
    clearTimeout(this.#answerTimer)
    clearTimeout(this.#reportTimer)

    for (const host of this.#sockets.keys()) {
      this.#removeSocket(host)
    }
  }

  /** Keeps one socket open for each of the machine's current IPv4 addresses. */
  #updateSockets(openSocket: (host: string) => MulticastDNS): void {
    const hosts = interfaceHosts().filter((host) => isIPv4(host))
    for (const host of this.#sockets.keys()) {
      if (!hosts.includes(host)) {
        this.#removeSocket(host)
      }
    }

    for (const host of hosts) {
      if (!this.#sockets.has(host)) {
        this.#addSocket(host, openSocket(host))
      }
    }
  }

  #addSocket(host: string, socket: MulticastDNS): void {
    this.#sockets.set(host, socket)
    socket.on('error', (error) => {
      this.#error = error
      this.#removeSocket(host)
    })
    socket.on('query', ({ questions = [] }) => {
      if (questions.some(({ name }) => name === SERVICE)) {
        this.#answerSoon()
      }
    })
    socket.on('response', (response, { address }) => this.#onResponse(response, address))
  }

  #removeSocket(host: string): void {
    this.#sockets.get(host)?.destroy()
    this.#sockets.delete(host)
  }

  #answerSoon(): void {
    const waitMs = Math.max(0, this.#answeredAtMs + ANSWER_SPACING_MS - nowMs())
    this.#answerTimer ??= setTimeout(() => this.#answer(), waitMs)
  }

  #answer(): void {
    this.#answerTimer = undefined
    this.#answeredAtMs = nowMs()

    const name = `${this.#instanceName}.${SERVICE}`
    const target = `${this.#instanceName}.local`
    const ttl = TTL_MS / 1_000

    for (const [host, socket] of this.#sockets) {
      socket.respond([
        { type: 'PTR', name: SERVICE, ttl, data: name },
        { type: 'SRV', name, ttl, data: { target, port: this.#port } },
        { type: 'TXT', name, ttl, data: `tag=${this.#tag}` },
        { type: 'A', name: target, ttl, data: host },
      ])
    }
  }

  /**
   * Records the peer that a response advertises. The peer's IP address is the packet's source
   * address, which must be on the local network (RFC 6762, section 11).
   */
  #onResponse({ answers = [], additionals = [] }: ResponsePacket, host: string): void {
    const records = [...answers, ...additionals]
    const tagRecord = records.find(
      (record) => record.type === 'TXT' && String(record.data) === `tag=${this.#tag}`,
    )
    const service = records.find(
      (record) => record.type === 'SRV' && record.name === tagRecord?.name,
    )
    const isOurOwn = service?.name.startsWith(this.#instanceName)
    if (service?.type !== 'SRV' || isOurOwn) {
      return
    }

    if (!isOnLink(host) || isSystemPort(service.data.port)) {
      return
    }

    const address = `${host}:${service.data.port}`
    const isNew = !this.#expiries.has(address)
    if (isNew) {
      this.#evictFor(host)
      this.#reportSoon()
    }

    this.#expiries.set(address, nowMs() + TTL_MS)
  }

  /** Forgets the host's oldest address if it has too many, or else the oldest of a full table. */
  #evictFor(host: string): void {
    const all = [...this.#expiries.keys()]
    const hostAddresses = all.filter((address) => address.startsWith(`${host}:`))

    if (hostAddresses.length >= PORTS_PER_HOST_MAX) {
      this.#expiries.delete(hostAddresses[0] as string)
    } else if (all.length >= SOURCE_ADDRESSES_MAX) {
      this.#expiries.delete(all[0] as string)
    }
  }

  #reportSoon(): void {
    this.#reportTimer ??= setTimeout(() => {
      this.#reportTimer = undefined
      this.#onChange(this.#currentAddresses())
    }, REPORT_DELAY_MS)
  }
}
