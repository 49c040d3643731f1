// Asks the router to forward a TCP port, renews the lease, and removes the mapping when the client
// closes. Tries PCP, NAT-PMP and UPnP, in this order.

import { randomBytes } from 'node:crypto'
import { parseAddress } from '../../protocol/node/addresses.ts'
import { LEASE_SECONDS } from '../../protocol/node/limits.ts'
import {
  GATEWAY_PORT,
  type Lease,
  NAT_PMP,
  PCP,
  PCP_NONCE_BYTES,
} from '../../protocol/node/port-mapping.ts'
import type { Alarm } from '../core/index.ts'
import { leaseClockMs, setLeaseAlarm } from '../core/internals.ts'
import type { MappingStatus } from './api.ts'
import { defaultGateway, requestByUpnp, requestFromGateway } from './router-requests.ts'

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
