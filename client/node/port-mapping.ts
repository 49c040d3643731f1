// Asks the router to forward a TCP port, renews the lease, and removes it at the end. Tries PCP, NAT-PMP and UPnP, in this order.

import { randomBytes } from 'node:crypto'
import { parseAddress } from '../../protocol/node/addresses.ts'
import { LEASE_SECONDS, MAPPING_RETRY_MS } from '../../protocol/node/limits.ts'
import { GATEWAY_PORT, type Lease, NAT_PMP, PCP, PCP_NONCE_BYTES } from '../../protocol/node/port-mapping.ts'
import { type Alarm, leaseClockMs, setLeaseAlarm } from '../core/index.ts'
import type { MappingStatus } from './api.ts'
import { askByUpnp, askGateway, defaultGateway } from './gateway.ts'

type Mapped = Extract<MappingStatus, { state: 'mapped' }>

const PROTOCOLS = ['pcp', 'nat-pmp', 'upnp'] as const

export class PortMapping {
  #status: MappingStatus = { state: 'asking' }
  readonly #port: number
  readonly #gateway: string | undefined
  readonly #nonce = randomBytes(PCP_NONCE_BYTES)
  #asking: Promise<void>
  #alarm: Alarm | undefined
  #isClosed = false

  constructor(port: number, gateway: string | undefined) {
    this.#port = port
    this.#gateway = gateway
    this.#asking = this.#map()
  }

  get status(): MappingStatus {
    return this.#status
  }

  /** Waits for a request that is under way, because it may still make a mapping. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#alarm?.cancel()
    await this.#asking
    // If the router does not answer, it removes the mapping when the lease ends.
    if (this.#status.state === 'mapped') await this.#ask(this.#status.protocol, 0).catch(() => {})
    this.#status = { state: 'failed', reason: 'the client is closed' }
  }

  async #map(): Promise<void> {
    const last = this.#status.state === 'mapped' ? this.#status : undefined
    const problems: string[] = []
    for (const protocol of new Set([last?.protocol ?? 'pcp', ...PROTOCOLS] as const)) {
      if (this.#isClosed) return
      try {
        return this.#granted(protocol, await this.#ask(protocol, LEASE_SECONDS), last)
      } catch (error) {
        problems.push(`${protocol}: ${(error as Error).message}`)
      }
    }
    // A lease outlasts a renewal that fails.
    if (last === undefined || last.expiresAt <= Date.now())
      this.#status = { state: 'failed', reason: problems.join('; ') }
    this.#askAgainIn(MAPPING_RETRY_MS)
  }

  #granted(protocol: Mapped['protocol'], { publicPort, seconds }: Lease, last: Mapped | undefined): void {
    if (publicPort === 0 || seconds === 0) throw new Error('the router granted nothing')
    const leaseMs = Math.min(seconds, LEASE_SECONDS) * 1_000
    const renewals = last === undefined ? 0 : last.renewals + 1
    this.#status = { state: 'mapped', protocol, publicPort, expiresAt: Date.now() + leaseMs, renewals }
    this.#askAgainIn(Math.max(MAPPING_RETRY_MS, leaseMs / 2))
  }

  #askAgainIn(ms: number): void {
    if (this.#isClosed) return
    this.#alarm = setLeaseAlarm(leaseClockMs() + ms, () => {
      this.#asking = this.#map()
    })
  }

  /** The gateway is looked up each time, because a laptop changes its network. */
  async #ask(protocol: Mapped['protocol'], seconds: number): Promise<Lease> {
    const port = this.#port
    if (protocol === 'upnp') return askByUpnp(port, seconds)
    const host = this.#gateway ?? (await defaultGateway())
    const publicPort = this.#status.state === 'mapped' ? this.#status.publicPort : port
    const request = { port, publicPort, seconds, nonce: this.#nonce }
    return askGateway(
      parseAddress(host) ?? { host, port: GATEWAY_PORT },
      protocol === 'pcp' ? PCP : NAT_PMP,
      request,
    )
  }
}
