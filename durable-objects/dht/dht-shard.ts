// The Durable Object of one shard of the distributed hash table (DHT). It puts and gets the records
// whose keys begin with its prefix. When it outgrows its limits, it splits: its children take over
// its keys, and ask it for the records from before the split.
//
// `ShardMachine` (protocol/dht/README.md) makes the decisions. This class gives it storage and an
// alarm, and carries its calls to the parent shard. Cloudflare holds back responses until earlier
// writes are durable, so this class never has to await a write.

import type { Payer } from '../../protocol/core/edge/allowance/payer.ts'
import { findQuotaProblem } from '../../protocol/core/edge/allowance/quota.ts'
import { fixedLimits } from '../../protocol/core/edge/settings/fixed-limits.ts'
import { parseShardName, type ShardAddress, shardObjectName } from '../../protocol/dht/key-space.ts'
import { SHARD_LIMITS, type ShardConfig } from '../../protocol/dht/shard/config.ts'
import { ShardMachine } from '../../protocol/dht/shard/machine.ts'
import { ShardMonitor } from '../../protocol/dht/shard/monitor.ts'
import type {
  ParentAnswer,
  ShardEffect,
  ShardInput,
  ShardLookup,
} from '../../protocol/dht/shard/types.ts'
import type { ShardAnswer, ShardRequest } from '../../protocol/dht/types.ts'
import { Alarm } from '../core/alarm.ts'
import { createBanPolicy } from '../core/ban-policy.ts'
import { EdgeObject } from '../core/edge-object.ts'
import { logFailure } from '../core/log-failure.ts'
import { type MetricsEnv, MetricsReporter } from '../core/metrics-reporter.ts'
import { retryOnce } from '../core/object-calls.ts'
import { SqliteShardStore } from './sqlite-store.ts'

/**
 * Maximum number of pages swept per alarm. A longer sweep continues in another alarm, which costs
 * one row write.
 */
const SHARD_SWEEP_PAGES = 100

/** The RPC methods that a shard calls on its parent. */
interface ParentShard {
  lookUp(lookups: readonly ShardLookup[]): Promise<ParentAnswer | undefined>
  childSplit(prefixes: readonly string[]): Promise<void>
}

interface ShardEnv extends MetricsEnv {
  readonly SHARDS: { getByName(name: string): ParentShard }
}

/**
 * The machine identifies each caller by the function that replies to it. `quotaError` is set if a
 * Cloudflare quota has blocked the write, so that the Worker can report the real cause.
 */
type ReplyToWorker = (answers: readonly ShardAnswer[], quotaError: unknown) => void
type ReplyToChild = (answer: ParentAnswer | undefined) => void

interface LoadedShard {
  readonly machine: ShardMachine<ReplyToWorker, ReplyToChild>
  /** Counts requests, and decides when a metrics report is due. */
  readonly monitor: ShardMonitor
}

export class DhtShard extends EdgeObject<ShardEnv> {
  readonly #config: ShardConfig = fixedLimits(SHARD_LIMITS, this.env)
  /** Undefined in the object that the health check probes, which is not a shard. */
  readonly #address = parseShardName(this.ctx.id.name)
  readonly #store = new SqliteShardStore(this.ctx.storage)
  /** A shard that has stored something may still have an alarm from an earlier instance. */
  readonly #alarm = new Alarm(this.ctx, { mayBePending: this.#store.hasBeenWritten })
  readonly #reporter = this.#createReporter()
  readonly #banPolicy = createBanPolicy({
    ctx: this.ctx,
    env: this.env,
    network: this.#address?.network ?? '',
    close() {}, // A shard only reports offences, and has no sockets to close.
  })
  #loaded: LoadedShard | undefined
  #requestCount = 0
  #storeFailures = 0

  // ---- put and get ------------------------------------------------------------------------------

  /**
   * Executes puts, gets and the other requests in order, in one transaction. The Worker has already
   * verified them. If the shard has split, it answers `moved`, and the Worker asks a child.
   */
  execute(requests: readonly ShardRequest[], payer: Payer): Promise<readonly ShardAnswer[]> {
    this.#requestCount += requests.length

    return new Promise((resolve, reject) => {
      const reply: ReplyToWorker = (answers, quotaError) => {
        this.#recordAnswers(requests, answers, payer)
        if (quotaError === undefined) {
          resolve(answers)
        } else {
          reject(quotaError)
        }
      }

      this.#dispatch({ kind: 'requests', origin: reply, requests }, payer)
    })
  }

  /** Counts the answers in the metrics, and reports each refused write against its sender. */
  #recordAnswers(
    requests: readonly ShardRequest[],
    answers: readonly ShardAnswer[],
    payer: Payer,
  ): void {
    this.#loadOnce().monitor.recordAnswers(requests, answers)

    for (const [index, answer] of answers.entries()) {
      if (answer.kind !== 'refused') {
        continue
      }

      const writer = findWriter(requests[index])
      if (writer !== undefined) {
        this.#banPolicy.onDropped(writer, answer.reason, payer)
      }
    }
  }

  // ---- split ------------------------------------------------------------------------------------

  /** Tells the parent about splits at or below this shard. It arrives there as `childSplit`. */
  async #reportSplit(parent: string, prefixes: readonly string[]): Promise<void> {
    let ok = true
    try {
      await this.#getShard(parent).childSplit(prefixes)
    } catch (error) {
      logParentFailure(error)
      ok = false // The machine repeats the report after a backoff.
    }

    this.#dispatch({ kind: 'splitReported', prefixes, ok }, 'edge')
  }

  /** Called by a child shard to report that it or its descendants have split. */
  childSplit(prefixes: readonly string[]): void {
    this.#dispatch({ kind: 'childSplit', prefixes }, 'edge')
  }

  /** Asks the parent for records from before its split. It arrives there as `lookUp`. */
  async #queryParent(
    token: number,
    parent: string,
    lookups: readonly ShardLookup[],
  ): Promise<void> {
    // If the parent fails twice, the machine gets no answer and tells its callers to retry.
    const lookUp = async () => await this.#getShard(parent).lookUp(lookups)
    const answer = await retryOnce(lookUp).catch(logParentFailure)

    this.#dispatch({ kind: 'parentAnswered', token, answer }, 'edge')
  }

  /**
   * Called by a child shard to read records from before the split. Resolves to undefined if the
   * child should retry later.
   */
  lookUp(lookups: readonly ShardLookup[]): Promise<ParentAnswer | undefined> {
    return new Promise((resolve) =>
      this.#dispatch({ kind: 'childLookups', child: resolve, lookups }, 'edge'),
    )
  }

  #getShard(prefix: string): ParentShard {
    const { network, region } = this.#requireAddress()
    return this.env.SHARDS.getByName(shardObjectName(network, prefix, region))
  }

  // ---- expire -----------------------------------------------------------------------------------

  /** Sweeps expired rows a page at a time, and repeats any split report that is due. */
  override async alarm(): Promise<void> {
    this.#alarm.onFired()
    for (let page = 0; page < SHARD_SWEEP_PAGES; page++) {
      this.#dispatch({ kind: 'wake' }, 'edge')

      const { wakeAtMs } = this.#loadOnce().machine
      const isMoreDue = wakeAtMs !== undefined && wakeAtMs <= Date.now()
      if (!isMoreDue) {
        break
      }

      // Yield between pages, so that waiting requests get answered.
      await scheduler.wait(0)
    }
  }

  // ---- the machine and its effects --------------------------------------------------------------

  /**
   * Passes an input to the machine and performs its effects. `payer` is charged for the resulting
   * metrics report, if there is one.
   */
  #dispatch(input: ShardInput<ReplyToWorker, ReplyToChild>, payer: Payer): void {
    const { machine, monitor } = this.#loadOnce()
    this.#perform(machine.receive(input, Date.now()))

    this.#alarm.noLaterThan(machine.wakeAtMs)

    if (monitor.claimDueReport(machine, Date.now())) {
      this.#reporter.scheduleReport(payer)
    }
  }

  #perform(effects: readonly ShardEffect<ReplyToWorker, ReplyToChild>[]): void {
    // If Cloudflare has refused a write, `storeFailed` comes first, and we pass its error on with
    // the answers that follow.
    let quotaError: unknown

    for (const effect of effects) {
      switch (effect.kind) {
        case 'storeFailed':
          this.#storeFailures++

          if (findQuotaProblem(effect.error) === undefined) {
            logFailure('a shard of the DHT could not use its storage', effect.error)
          } else {
            quotaError = effect.error
          }
          break

        case 'answer':
          effect.to(effect.answers, quotaError)
          break

        case 'answerChild':
          effect.to(effect.answer)
          break

        case 'queryParent':
          void this.#queryParent(effect.token, effect.parent, effect.lookups)
          break

        case 'reportSplit':
          void this.#reportSplit(effect.parent, effect.prefixes)
          break
      }
    }
  }

  /** Reads the shard's state from storage on first use. */
  #loadOnce(): LoadedShard {
    if (this.#loaded === undefined) {
      const machine = new ShardMachine<ReplyToWorker, ReplyToChild>(
        this.#requireAddress().prefix,
        this.#store,
        this.#config,
        Math.random,
      )
      const monitor = new ShardMonitor(this.#reporter.everyMs, machine, Date.now())
      this.#loaded = { machine, monitor }
    }

    return this.#loaded
  }

  #requireAddress(): ShardAddress {
    if (this.#address === undefined) {
      throw new TypeError('the name of this object is not a shard name')
    }

    return this.#address
  }

  // ---- metrics ----------------------------------------------------------------------------------

  #createReporter(): MetricsReporter {
    const { network = '', region = '', prefix = '' } = this.#address ?? {}

    // The DHT can be copied to further regions. Only those copies have a region in their names.
    const isReplica = region !== ''
    const source = { kind: 'shard', network, name: `${region}/${prefix}` } as const

    return new MetricsReporter(this.env, source, () => {
      const { machine, monitor } = this.#loadOnce()
      return monitor.report(machine.gauges(), isReplica)
    })
  }

  /**
   * Returns statistics for the health check and for tests. It writes nothing, so probing does not
   * create a shard.
   */
  probe() {
    const counts = { requests: this.#requestCount, storeFailures: this.#storeFailures }
    if (this.#address === undefined) {
      return counts
    }

    const { machine } = this.#loadOnce()
    return { ...machine.stats(Date.now()), ...counts }
  }
}

/**
 * Returns the authenticated peer that sent a write. The record's signer may be a different peer,
 * who must not be blamed for a refused write.
 */
function findWriter(request: ShardRequest | undefined): Uint8Array | undefined {
  if (request?.kind === 'put') {
    return request.owner
  }

  return request?.kind === 'provide' ? request.head.peer : undefined
}

function logParentFailure(error: unknown): undefined {
  logFailure('a shard of the DHT could not reach its parent', error)
  return undefined
}
