// Asks the router to forward a TCP port, renews the lease, and removes the mapping when the client
// closes. Tries PCP, NAT-PMP and UPnP, in this order.

/// <reference path="./nat-api.d.ts" />

import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { promisify } from 'node:util'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { type Address, parseAddress } from '../../protocol/node/addresses.ts'
import { LEASE_SECONDS } from '../../protocol/node/limits.ts'
import {
  GATEWAY_PORT,
  type Lease,
  type MappingProtocol,
  type MappingRequest,
  NAT_PMP,
  PCP,
  PCP_NONCE_BYTES,
} from '../../protocol/node/port-mapping.ts'
import type { Alarm } from '../core/index.ts'
import { leaseClockMs, setLeaseAlarm } from '../core/internals.ts'
import type { MappingStatus } from './api.ts'

// ---- individual requests to the router, each of which rejects with the reason if no mapping is
// granted

/** How long each successive attempt waits for the router to answer. */
const GATEWAY_WAITS_MS = [250, 500, 1_000] as const
const UPNP_TIMEOUT_MS = 5_000

/**
 * Finds the default gateway. Node has no API for the routing table, so this reads /proc on Linux
 * and runs `netstat` elsewhere.
 */
async function defaultGateway(): Promise<string> {
  const table =
    process.platform === 'linux'
      ? await readFile('/proc/net/route', 'utf8')
      : (await promisify(execFile)('netstat', ['-rn'])).stdout
  const gateway = gatewayIn(table)
  if (gateway === undefined) {
    throw new Error('this machine has no default route')
  }

  return gateway
}

export function gatewayIn(table: string): string | undefined {
  const hex = /^\S+\t00000000\t(?!0{8})([\dA-F]{8})\t/m.exec(table)?.[1]
  if (hex !== undefined) {
    return Buffer.from(hex, 'hex').reverse().join('.')
  }

  return /^\s*(?:default|0\.0\.0\.0\s+0\.0\.0\.0)\s+(\d+\.\d+\.\d+\.\d+)/m.exec(table)?.[1]
}

/** Sends a PCP or NAT-PMP request. The UDP socket is connected, so only the gateway can answer. */
async function requestFromGateway(
  gateway: Address,
  protocol: MappingProtocol,
  fields: Omit<MappingRequest, 'host'>,
): Promise<Lease> {
  const socket = createSocket('udp4')
  const { promise, resolve, reject } = Promise.withResolvers<Lease>()
  let timer: ReturnType<typeof setTimeout> | undefined

  try {
    socket.connect(gateway.port, gateway.host)
    await once(socket, 'connect')

    const request = { ...fields, host: socket.address().address }
    socket.on('error', () => reject(new Error(`${gateway.host} does not support this protocol`)))
    socket.on('message', (datagram) => {
      const answer = protocol.decode(datagram, request)
      if (answer === 'refused') {
        reject(new Error(`${gateway.host} refused the request`))
      } else if (answer !== undefined) {
        resolve(answer)
      }
    })

    const send = ([waitMs, ...laterMs]: readonly number[]) => {
      if (waitMs === undefined) {
        return reject(new Error(`no answer from ${gateway.host}`))
      }

      socket.send(protocol.encode(request))
      timer = setTimeout(send, waitMs, laterMs)
    }

    send(GATEWAY_WAITS_MS)
    return await promise
  } finally {
    clearTimeout(timer)
    socket.close()
  }
}

/**
 * Requests a mapping over UPnP. The library is large, so applications have to install it
 * themselves.
 */
async function requestByUpnp(port: number, seconds: number): Promise<Lease> {
  const library = await import('@silentbot1/nat-api/lib/upnp/index.js').catch(() => {
    throw new Error('run `npm install @silentbot1/nat-api` to use it')
  })

  // Use the low-level client, because the library's main class hides failure reasons and removes
  // all its mappings when it is destroyed.
  const client = new library.default()
  const mapping = {
    public: port,
    private: port,
    protocol: 'TCP',
    description: 'Waypost',
    ttl: seconds,
  }

  try {
    await withDeadline(
      seconds > 0 ? client.portMapping(mapping) : client.portUnmapping(mapping),
      UPNP_TIMEOUT_MS,
    )

    return { publicPort: port, seconds }
  } finally {
    await client.destroy()
  }
}

/**
 * Delay before we retry once all mapping protocols have failed. It is also the minimum time between
 * renewals.
 */
const MAPPING_RETRY_MS = 60_000

type Mapped = Extract<MappingStatus, { state: 'mapped' }>

const PROTOCOLS = ['pcp', 'nat-pmp', 'upnp'] as const

export class PortMapping {
  #status: MappingStatus = { state: 'requesting' }
  readonly #port: number
  readonly #gateway: string | undefined
  readonly #nonce = randomBytes(PCP_NONCE_BYTES)
  #pending: Promise<void>
  #alarm: Alarm | undefined
  #isClosed = false

  constructor(port: number, gateway: string | undefined) {
    this.#port = port
    this.#gateway = gateway
    this.#pending = this.#map()
  }

  get status(): MappingStatus {
    return this.#status
  }

  /**
   * Removes the mapping. It first waits for any request in progress, which might still create one.
   */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#alarm?.cancel()
    await this.#pending

    // If the router does not answer, it removes the mapping when the lease ends.
    if (this.#status.state === 'mapped') {
      await this.#request(this.#status.protocol, 0).catch(() => {})
    }

    this.#status = { state: 'failed', reason: 'the client is closed' }
  }

  async #map(): Promise<void> {
    const last = this.#status.state === 'mapped' ? this.#status : undefined
    const problems: string[] = []

    for (const protocol of new Set([last?.protocol ?? 'pcp', ...PROTOCOLS] as const)) {
      if (this.#isClosed) {
        return
      }

      try {
        return this.#granted(protocol, await this.#request(protocol, LEASE_SECONDS), last)
      } catch (error) {
        problems.push(`${protocol}: ${(error as Error).message}`)
      }
    }

    // An existing mapping stays valid until it expires, even if a renewal fails.
    if (last === undefined || last.expiresAt <= Date.now()) {
      this.#status = { state: 'failed', reason: problems.join('; ') }
    }

    this.#renewIn(MAPPING_RETRY_MS)
  }

  #granted(
    protocol: Mapped['protocol'],
    { publicPort, seconds }: Lease,
    last: Mapped | undefined,
  ): void {
    if (publicPort === 0 || seconds === 0) {
      throw new Error('the router granted an empty mapping')
    }

    const leaseMs = Math.min(seconds, LEASE_SECONDS) * 1_000
    const renewals = last === undefined ? 0 : last.renewals + 1
    this.#status = {
      state: 'mapped',
      protocol,
      publicPort,
      expiresAt: Date.now() + leaseMs,
      renewals,
    }

    this.#renewIn(Math.max(MAPPING_RETRY_MS, leaseMs / 2))
  }

  #renewIn(ms: number): void {
    if (this.#isClosed) {
      return
    }

    this.#alarm = setLeaseAlarm(leaseClockMs() + ms, () => {
      this.#pending = this.#map()
    })
  }

  /** The gateway is looked up for every request, because a laptop may have changed networks. */
  async #request(protocol: Mapped['protocol'], seconds: number): Promise<Lease> {
    const port = this.#port
    if (protocol === 'upnp') {
      return requestByUpnp(port, seconds)
    }

    const host = this.#gateway ?? (await defaultGateway())
    const publicPort = this.#status.state === 'mapped' ? this.#status.publicPort : port
    const request = { port, publicPort, seconds, nonce: this.#nonce }

    return requestFromGateway(
      parseAddress(host) ?? { host, port: GATEWAY_PORT },
      protocol === 'pcp' ? PCP : NAT_PMP,
      request,
    )
  }
}
