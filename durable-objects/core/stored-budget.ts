// The `budget` service, which limits how much each network writes to storage. Before an object
// writes on behalf of a client, it calls `draw` to charge that client's account. The accounting is
// done by a ledger in protocol/core/edge/budget/machine.ts, and this class stores one for each
// network. The platform delays each response until earlier writes are durable, so no approved
// charge is lost in a restart.

import { BoundedMap } from '../../protocol/core/base/containers/bounded-map.ts'
import { DEFAULT_NETWORK } from '../../protocol/core/base/names.ts'
import {
  type BudgetService,
  type BudgetStatus,
  type BudgetUsage,
  chargedNetwork,
} from '../../protocol/core/edge/budget/budget.ts'
import {
  readScales,
  type ScaleSettings,
  type Scales,
} from '../../protocol/core/edge/budget/limits.ts'
import {
  type Amount,
  type Cost,
  type Draw,
  isGranted,
  Ledger,
  type LedgerState,
  NOTHING,
  plus,
  type Refill,
} from '../../protocol/core/edge/budget/machine.ts'

/** Followed by the name of a network. */
const LEDGER_PREFIX = 'ledger/'
/** Lists the networks whose budget was running out, so that a status check reads no others. */
const LOW_NETWORKS_KEY = 'low'
/** A ledger with all its accounts takes up to 1 MB of memory. Others are read again when needed. */
const LEDGERS_IN_MEMORY_MAX = 64
/**
 * A status check performs a write if the last write is older than this interval, because that is
 * the only way to find out whether Cloudflare still accepts writes. Under `waypost serve`, writes
 * are free and a disk can fill up at any time, so every check writes.
 */
const WRITE_CHECK_MS = 10 * 60_000

interface Settings extends ScaleSettings {
  readonly SELF_HOSTED?: string
}

interface Stored {
  readonly state: LedgerState
  readonly savedAtMs: number
}

interface OpenLedger {
  /** The network that is charged, which on an open edge may not be the one that was asked for. */
  readonly network: string
  readonly ledger: Ledger
  savedAtMs: number
}

export class StoredBudget implements BudgetService {
  readonly #kv: SyncKvStorage
  readonly #env: Settings
  readonly #scales: Scales
  readonly #openLedgers = new BoundedMap<string, OpenLedger>(LEDGERS_IN_MEMORY_MAX)

  constructor(ctx: DurableObjectState, env: Settings) {
    this.#kv = ctx.storage.kv
    this.#env = env
    this.#scales = readScales(env)
  }

  /**
   * Charges a cost to the payer's budget. If there is enough left, it also grants an `advance`,
   * from which the caller can pay for later writes without asking again.
   */
  draw(network: string, payer: number, cost: Cost, advance: Amount): Draw {
    const open = this.#open(network)
    const draw = open.ledger.draw(payer, cost, advance, Date.now())
    if (isGranted(draw)) {
      this.#save(open)
    }

    if (open.network !== DEFAULT_NETWORK && isLow(open)) {
      this.#noteLowNetwork(open.network)
    }

    return draw
  }

  refillReserve(network: string, payer: number, refill: Refill): void {
    const open = this.#open(network)
    if (open.ledger.refillReserve(payer, refill, Date.now())) {
      this.#save(open)
    }
  }

  release(network: string, bytes: number): void {
    const open = this.#open(network)
    open.ledger.release(bytes)
    this.#save(open)
  }

  recordRestored(network: string, bytes: number): void {
    const open = this.#open(network)
    open.ledger.recordRestored(bytes, Date.now())
    this.#save(open)
  }

  lowerStoredBytes(network: string, bytes: number): number {
    const { ledger } = this.#open(network)
    const excessBytes = ledger.usage(Date.now()).storedBytes - bytes
    if (excessBytes > 0) {
      this.release(network, excessBytes)
    }

    return ledger.storedBytes
  }

  status({ withUsage } = { withUsage: false }): BudgetStatus {
    const open = this.#open(DEFAULT_NETWORK)
    const exhausted = open.ledger.describeExhausted(Date.now())
    const payerShare = open.ledger.payerShare(Date.now())

    const writeCheckMs = this.#env.SELF_HOSTED ? 0 : WRITE_CHECK_MS
    if (Date.now() - open.savedAtMs >= writeCheckMs) {
      this.#save(open)
    }

    const usage = withUsage ? this.#sumUsage() : undefined
    return { exhausted, payerShare, lowNetworks: this.#reviewLowNetworks(), usage }
  }

  #noteLowNetwork(network: string): void {
    const noted = this.#kv.get<string[]>(LOW_NETWORKS_KEY) ?? []
    if (!noted.includes(network)) {
      this.#kv.put(LOW_NETWORKS_KEY, [...noted, network])
    }
  }

  /** Returns the networks whose budget is still running out, and forgets those that recovered. */
  #reviewLowNetworks(): string[] {
    const noted = this.#kv.get<string[]>(LOW_NETWORKS_KEY) ?? []
    const stillLow = noted.filter((network) => isLow(this.#open(network)))
    if (stillLow.length < noted.length) {
      this.#kv.put(LOW_NETWORKS_KEY, stillLow)
    }

    return stillLow
  }

  #sumUsage(): BudgetUsage {
    let today = NOTHING
    let storedBytes = 0

    for (const [, { state }] of this.#kv.list<Stored>({ prefix: LEDGER_PREFIX })) {
      const usage = new Ledger(this.#scales, state).usage(Date.now())
      today = plus(today, usage.today)
      storedBytes += usage.storedBytes
    }

    return { today, storedBytes }
  }

  #open(requestedNetwork: string): OpenLedger {
    const network = chargedNetwork(this.#env, requestedNetwork)
    const inMemory = this.#openLedgers.get(network)
    if (inMemory !== undefined) {
      return inMemory
    }

    const { state, savedAtMs = 0 } = this.#kv.get<Stored>(LEDGER_PREFIX + network) ?? {}
    const open = { network, ledger: new Ledger(this.#scales, state), savedAtMs }
    this.#openLedgers.set(network, open)
    return open
  }

  #save(open: OpenLedger): void {
    // The time is reset first, so that it stays 0 if `put` throws. The next status check then
    // retries the write and reports the failure.
    open.savedAtMs = 0
    const stored = { state: open.ledger.state, savedAtMs: Date.now() }
    this.#kv.put<Stored>(LEDGER_PREFIX + open.network, stored)
    open.savedAtMs = Date.now()
  }
}

function isLow({ ledger }: OpenLedger): boolean {
  return ledger.payerShare(Date.now()) < 1
}
