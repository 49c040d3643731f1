// Asks the router to forward a TCP port, renews the lease, and removes the mapping when the client
// closes. Tries PCP, NAT-PMP and UPnP, in this order.

/// <reference path="./nat-api.d.ts" />

import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { promisify } from 'node:util'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { type Address, parseAddress } from '../../../protocol/features/node/addresses.ts'
import { LEASE_SECONDS } from '../../../protocol/features/node/limits.ts'
import {
  GATEWAY_PORT,
  type Lease,
  type MappingProtocol,
  type MappingRequest,
  NAT_PMP,
  PCP,
  PCP_NONCE_BYTES,
} from '../../../protocol/features/node/port-mapping.ts'
import { type Alarm, leaseClockMs, setLeaseAlarm } from '../../host/index.ts'
import type { MappingStatus } from './api.ts'

/**
 * Delay before we retry once all mapping protocols have failed. It is also the minimum time between
 * renewals.
 */
const MAPPING_RETRY_MS = 60_000

type Mapped = Extract<MappingStatus, { state: 'mapped' }>

/** In all three protocols, requesting a lease of zero seconds removes the mapping. */
const REMOVAL_SECONDS = 0

type ProtocolName = 'pcp' | 'nat-pmp' | 'upnp'
const PROTOCOLS: readonly ProtocolName[] = ['pcp', 'nat-pmp', 'upnp']

export class PortMapping {
  #status: MappingStatus = { state: 'requesting' }
  readonly #port: number
  readonly #gateway: string | undefined
  readonly #nonce = randomBytes(PCP_NONCE_BYTES)
  #currentAttempt: Promise<void>
  #alarm: Alarm | undefined
  #isClosed = false

  constructor(port: number, gateway: string | undefined) {
    this.#port = port
    this.#gateway = gateway
    this.#currentAttempt = this.#mapOrRenew()
  }

  get status(): MappingStatus {
    // A router may grant a lease that ends before we are allowed to renew it.
    if (this.#status.state === 'mapped' && this.#status.expiresAt <= Date.now()) {
      return { state: 'failed', reason: 'the lease has expired' }
    }

    return this.#status
  }

  /**
   * Removes the mapping. It first waits for any request in progress, which might still create one.
   */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#alarm?.cancel()
    await this.#currentAttempt

    // If the router does not answer, it removes the mapping when the lease ends.
    if (this.#status.state === 'mapped') {
      await this.#request(this.#status.protocol, REMOVAL_SECONDS).catch(() => {})
    }

    this.#status = { state: 'failed', reason: 'the client is closed' }
  }

  /** Requests or renews the mapping with the first protocol that works, and sets the alarm. */
  async #mapOrRenew(): Promise<void> {
    const previous = this.#status.state === 'mapped' ? this.#status : undefined
    const problems: string[] = []

    // The protocol that worked last time is tried first.
    const protocols = new Set(
      previous === undefined ? PROTOCOLS : [previous.protocol, ...PROTOCOLS],
    )
    for (const protocol of protocols) {
      if (this.#isClosed) {
        return
      }

      try {
        const lease = await this.#request(protocol, LEASE_SECONDS)
        this.#recordLease(protocol, lease, previous)
        return
      } catch (error) {
        problems.push(`${protocol}: ${(error as Error).message}`)
      }
    }

    // An existing mapping stays valid until it expires, even if a renewal fails.
    if (previous === undefined || previous.expiresAt <= Date.now()) {
      this.#status = { state: 'failed', reason: problems.join('; ') }
    }

    this.#renewIn(MAPPING_RETRY_MS)
  }

  #recordLease(
    protocol: ProtocolName,
    { publicPort, seconds }: Lease,
    previous: Mapped | undefined,
  ): void {
    if (publicPort === 0 || seconds === 0) {
      throw new Error('the router granted an empty mapping')
    }

    const leaseMs = Math.min(seconds, LEASE_SECONDS) * 1_000
    const renewals = previous === undefined ? 0 : previous.renewals + 1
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
      this.#currentAttempt = this.#mapOrRenew()
    })
  }

  /** The gateway is looked up for every request, because a laptop may have changed networks. */
  async #request(protocol: ProtocolName, seconds: number): Promise<Lease> {
    const port = this.#port
    if (protocol === 'upnp') {
      return requestByUpnp(port, seconds)
    }

    const host = this.#gateway ?? (await defaultGateway())
    const publicPort = this.#status.state === 'mapped' ? this.#status.publicPort : port
    const request = { port, publicPort, seconds, nonce: this.#nonce }

    // The configured gateway may include a port.
    const gateway = parseAddress(host) ?? { host, port: GATEWAY_PORT }
    return requestFromGateway(gateway, protocol === 'pcp' ? PCP : NAT_PMP, request)
  }
}

// ---- single requests, which reject with the reason if the router grants no mapping --------------

/** How long each successive attempt waits for the router to answer. */
const GATEWAY_WAITS_MS = [250, 500, 1_000] as const
const UPNP_TIMEOUT_MS = 5_000

async function defaultGateway(): Promise<string> {
  const gateway = findGateway(await readRoutingTable())
  if (gateway === undefined) {
    throw new Error('this machine has no default route')
  }

  return gateway
}

/** Returns the routing table as text. Node has no API for it, so we ask the operating system. */
async function readRoutingTable(): Promise<string> {
  if (process.platform === 'linux') {
    return readFile('/proc/net/route', 'utf8')
  }

  const { stdout } = await promisify(execFile)('netstat', ['-rn'])
  return stdout
}

/** Finds the default gateway in the routing table of Linux, macOS or Windows. */
export function findGateway(table: string): string | undefined {
  // Linux writes an address in hexadecimal, with its bytes reversed.
  const hex = /^\S+\t00000000\t(?!0{8})([\dA-F]{8})\t/m.exec(table)?.[1]
  if (hex !== undefined) {
    return Buffer.from(hex, 'hex').reverse().join('.')
  }

  // netstat calls the route `default` on macOS, and `0.0.0.0` on Windows.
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
    socket.on('error', (cause: NodeJS.ErrnoException) => {
      const isPortClosed = cause.code === 'ECONNREFUSED' || cause.code === 'ECONNRESET'
      const problem = isPortClosed ? 'does not support this protocol' : `failed: ${cause.message}`
      reject(new Error(`${gateway.host} ${problem}`, { cause }))
    })
    socket.on('message', (datagram) => {
      // A datagram that does not answer our request decodes to undefined, and is ignored.
      const answer = protocol.decode(datagram, request)
      if (answer === 'refused') {
        reject(new Error(`${gateway.host} refused the request`))
      } else if (answer !== undefined) {
        resolve(answer)
      }
    })

    const send = (attempt: number) => {
      const waitMs = GATEWAY_WAITS_MS[attempt]
      if (waitMs === undefined) {
        reject(new Error(`no answer from ${gateway.host}`))
        return
      }

      socket.send(protocol.encode(request))
      timer = setTimeout(() => send(attempt + 1), waitMs)
    }

    send(0)
    return await promise
  } finally {
    clearTimeout(timer)
    socket.close()
  }
}

/**
 * Requests a mapping over UPnP, or removes it if `seconds` is 0. The library is large, so
 * applications have to install it themselves.
 */
async function requestByUpnp(port: number, seconds: number): Promise<Lease> {
  const library = await import('@silentbot1/nat-api/lib/upnp/index.js').catch((cause) => {
    throw new Error('run `npm install @silentbot1/nat-api` to use it', { cause })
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
