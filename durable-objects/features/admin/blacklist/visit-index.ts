// The service that brings a new ban to the objects in which the peer may have a socket.
// protocol/features/admin/blacklist/visits.ts explains what it stores.

import type { ObjectAddress } from '../../../../protocol/core/access/grant.ts'
import { networkOfRoom } from '../../../../protocol/core/base/names.ts'
import { withDeadline } from '../../../../protocol/core/base/promises.ts'
import { DAY_MS } from '../../../../protocol/core/base/units.ts'
import { readScales, type ScaleSettings } from '../../../../protocol/core/edge/budget/limits.ts'
import {
  ANY_PEER,
  addVisits,
  rowOf,
  toPeerPrefix,
  VISIT_MS,
  type Visit,
  type Visitor,
  type VisitReceipt,
  type VisitService,
} from '../../../../protocol/features/admin/blacklist/visits.ts'
import { logFailure } from '../../../core/log-failure.ts'
import { retryOnce } from '../../../core/object-calls.ts'

const ROW_PREFIX = 'visits/'
const LAST_BAN_KEY = 'lastBanAtMs'
/** This is shorter than the time for which the Worker waits for us. */
const CALL_TIMEOUT_MS = 8_000
/** With a second attempt each, this fits the Free plan's limit of 1,000 calls per request. */
const OBJECTS_CALLED_MAX = 500

type Bindings = Readonly<
  Record<string, { getByName(name: string): { refreshBans(): Promise<boolean> } } | undefined>
>

export class VisitIndex implements VisitService {
  readonly #kv: SyncKvStorage
  readonly #env: ScaleSettings
  readonly #storage: DurableObjectStorage

  constructor(ctx: DurableObjectState, env: ScaleSettings) {
    this.#kv = ctx.storage.kv
    this.#env = env
    this.#storage = ctx.storage
  }

  add(object: ObjectAddress, visitors: readonly Visitor[]): VisitReceipt {
    const nowMs = Date.now()
    const payerScale = readScales(this.#env).payer
    let coveredForMs = VISIT_MS

    for (const [number, ofRow] of Map.groupBy(visitors, rowOf)) {
      const stored = this.#kv.get<Visit[]>(ROW_PREFIX + number)
      const added = addVisits(stored ?? [], object, ofRow, { payerScale, nowMs })
      coveredForMs = Math.min(coveredForMs, added.coveredForMs)

      // An alarm is pending for as long as there are rows.
      if (stored === undefined && !this.#hasRows()) {
        this.#cleanUpTomorrow()
      }

      if (added.row !== undefined) {
        this.#kv.put(ROW_PREFIX + number, added.row)
      }
    }

    return { coveredForMs, sinceBanMs: nowMs - (this.#kv.get<number>(LAST_BAN_KEY) ?? 0) }
  }

  async announceBan(network: string, peer: Uint8Array): Promise<number> {
    this.#kv.put(LAST_BAN_KEY, Date.now())

    // Strangers can add many visits of any peer, so those come last, and need not succeed.
    const own = this.#findVisits(network, peer)
    const all = [...own, ...this.#findVisits(network, ANY_PEER)]
    const outcomes = await Promise.all(
      all.slice(0, OBJECTS_CALLED_MAX).map((visit) => this.#notify(visit)),
    )

    return own.filter((_, index) => !outcomes[index]).length
  }

  /** Returns one visit for each object, the latest first. */
  #findVisits(network: string, peer: Uint8Array): Visit[] {
    const peerPrefix = toPeerPrefix(peer)
    const byObject = new Map<string, Visit>()

    for (const [, row] of this.#kv.list<Visit[]>({ prefix: ROW_PREFIX })) {
      for (const visit of row) {
        const isCurrent = visit.peerPrefix === peerPrefix && visit.untilMs > Date.now()
        if (isCurrent && networkOfRoom(visit.name) === network) {
          byObject.set(`${visit.binding} ${visit.name}`, visit)
        }
      }
    }

    return [...byObject.values()].sort((one, other) => other.untilMs - one.untilMs)
  }

  /** Deletes the rows that nobody writes any more, so that no visit is kept for long. */
  alarm(): void {
    const expiredKeys: string[] = []
    for (const [key, row] of this.#kv.list<Visit[]>({ prefix: ROW_PREFIX })) {
      if (row.every(({ untilMs }) => untilMs <= Date.now())) {
        expiredKeys.push(key)
      }
    }

    for (const key of expiredKeys) {
      this.#kv.delete(key)
    }

    if (this.#hasRows()) {
      this.#cleanUpTomorrow()
    }
  }

  #hasRows(): boolean {
    return [...this.#kv.list({ prefix: ROW_PREFIX, limit: 1 })].length > 0
  }

  #cleanUpTomorrow(): void {
    void this.#storage.setAlarm(Date.now() + DAY_MS)
  }

  /** Resolves to true once the object has applied the current list. */
  async #notify({ binding, name }: ObjectAddress): Promise<boolean> {
    // The feature of this object may have been switched off since.
    const namespace = (this.#env as Bindings)[binding]
    if (namespace === undefined) {
      return true
    }

    try {
      const calling = retryOnce(() => namespace.getByName(name).refreshBans())
      return await withDeadline(calling, CALL_TIMEOUT_MS, () => false)
    } catch (error) {
      logFailure(`could not notify ${binding} of a ban`, error)
      return false
    }
  }
}
