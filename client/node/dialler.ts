// Keeps the addresses that sources named, and dials each until its peer is found. An address that several sources name is dialled once.

import { type Address, addressText, parseAddress } from '../../protocol/node/addresses.ts'
import { REDIAL_MS, SOURCE_ADDRESSES_MAX, SOURCE_PERIOD_MS } from '../../protocol/node/limits.ts'
import { type Endpoint, nowMs } from '../core/index.ts'

export interface DiallerOwner {
  dial(address: Address, source: string): Promise<Endpoint>
  /** Returns false if the tab is found already, or is not wanted. */
  wants(tab: Endpoint): boolean
  problem(error: unknown, source: string): void
}

interface Target {
  readonly address: Address
  /** The first one gets the credit. */
  readonly sources: Set<string>
  tab?: Endpoint
  tries: number
  dueAtMs: number
}

export class Dialler {
  readonly #owner: DiallerOwner
  readonly #targets = new Map<string, Target>()

  constructor(owner: DiallerOwner) {
    this.#owner = owner
  }

  /** Replaces the addresses of a source. */
  answered(source: string, answers: readonly string[]): void {
    const named = new Set<Target>()
    for (const text of answers.slice(0, SOURCE_ADDRESSES_MAX)) {
      const address = parseAddress(text)
      if (address === undefined) {
        this.#owner.problem(new TypeError(`${JSON.stringify(text)} is no host:port or id@host:port`), source)
        continue
      }
      const target = this.#targets.get(text) ?? { address, sources: new Set(), tries: 0, dueAtMs: 0 }
      this.#targets.set(text, target)
      named.add(target)
    }
    for (const [text, target] of this.#targets) {
      target.sources[named.has(target) ? 'add' : 'delete'](source)
      if (target.sources.size === 0) this.#targets.delete(text)
    }
    this.dialDue()
  }

  dialDue(): void {
    for (const target of this.#targets.values()) {
      if (target.tab !== undefined && !this.#owner.wants(target.tab)) target.tries = 0
      else if (nowMs() >= target.dueAtMs) void this.#dial(target)
    }
  }

  async #dial(target: Target): Promise<void> {
    const [source = ''] = target.sources
    target.dueAtMs = Number.POSITIVE_INFINITY
    try {
      target.tab = await this.#owner.dial(target.address, source)
    } catch (cause) {
      const { message, code } = cause as NodeJS.ErrnoException
      const error = new Error(`${addressText(target.address)}: ${message || code}`, { cause })
      if (target.tries === 0) this.#owner.problem(error, source)
    }
    // At random, so that two peers do not dial each other at once again.
    const waitMs = REDIAL_MS * 2 ** target.tries++ * (0.5 + Math.random())
    target.dueAtMs = nowMs() + Math.min(SOURCE_PERIOD_MS, waitMs)
  }
}
