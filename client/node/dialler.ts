// Dials the addresses that the sources of `findPeers` report, until a peer is found at each. An
// address that several sources report is dialled only once.

import { type Address, addressText, parseAddress } from '../../protocol/node/addresses.ts'
import { REDIAL_MS, SOURCE_ADDRESSES_MAX, SOURCE_PERIOD_MS } from '../../protocol/node/limits.ts'
import { type Endpoint, nowMs } from '../core/index.ts'

interface DiallerOwner {
  dial(address: Address, source: string): Promise<Endpoint>
  /** Returns false if this endpoint has already been found, or is this client itself. */
  wants(endpoint: Endpoint): boolean
  problem(error: unknown, source: string): void
}

interface Target {
  readonly address: Address
  /** The sources that reported this address. The first is credited with finding the peer. */
  readonly sources: Set<string>
  /** Who answered at the address when it was last dialled. */
  endpoint?: Endpoint
  tries: number
  dueAtMs: number
}

export class Dialler {
  readonly #owner: DiallerOwner
  readonly #targets = new Map<string, Target>()

  constructor(owner: DiallerOwner) {
    this.#owner = owner
  }

  /** Replaces the addresses that a source reported earlier with its new list. */
  setAddresses(source: string, addresses: readonly string[]): void {
    const reported = new Set(
      addresses.slice(0, SOURCE_ADDRESSES_MAX).map((text) => this.#addTarget(text, source)),
    )

    for (const [text, target] of this.#targets) {
      if (reported.has(target)) {
        target.sources.add(source)
      } else {
        target.sources.delete(source)
      }

      if (target.sources.size === 0) {
        this.#targets.delete(text)
      }
    }

    this.dialDue()
  }

  dialDue(): void {
    for (const target of this.#targets.values()) {
      if (target.endpoint !== undefined && !this.#owner.wants(target.endpoint)) {
        target.tries = 0
      } else if (nowMs() >= target.dueAtMs) {
        void this.#dial(target)
      }
    }
  }

  /** Returns the new or existing target, or undefined if the address is invalid. */
  #addTarget(text: string, source: string): Target | undefined {
    const address = parseAddress(text)
    if (address === undefined) {
      const problem = `${JSON.stringify(text)} is not a valid address; use host:port or id@host:port`
      this.#owner.problem(new TypeError(problem), source)
      return undefined
    }

    const target = this.#targets.get(text) ?? { address, sources: new Set(), tries: 0, dueAtMs: 0 }
    this.#targets.set(text, target)
    return target
  }

  async #dial(target: Target): Promise<void> {
    const [source = ''] = target.sources
    target.dueAtMs = Number.POSITIVE_INFINITY

    try {
      target.endpoint = await this.#owner.dial(target.address, source)
    } catch (cause) {
      const { message, code } = cause as NodeJS.ErrnoException
      const error = new Error(`${addressText(target.address)}: ${message || code}`, { cause })

      if (target.tries === 0) {
        this.#owner.problem(error, source)
      }
    }

    // The jitter keeps two peers from dialling each other at the same moment again.
    const waitMs = REDIAL_MS * 2 ** target.tries * (0.5 + Math.random())
    target.tries++
    target.dueAtMs = nowMs() + Math.min(SOURCE_PERIOD_MS, waitMs)
  }
}
