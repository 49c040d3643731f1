// One shard of the visit index (protocol/features/admin/blacklist/visits.ts). A peer has a row for
// each period in which it has visited something, and that row lists the objects.

import { includesObject, type ObjectAddress } from '../../../../protocol/core/access/revocation.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { networkOfRoom } from '../../../../protocol/core/base/names.ts'
import { DAY_MS } from '../../../../protocol/core/base/units.ts'
import type { ServiceEnv } from '../../../../protocol/core/edge/service-object.ts'
import {
  ANY_PEER,
  VISIT_PERIOD_MS,
  type Visitor,
  type VisitReceipt,
  type VisitService,
} from '../../../../protocol/features/admin/blacklist/visits.ts'
import { createPayments } from '../../../core/payments.ts'
import { refreshBansIn } from '../../../core/sockets/socket-holders.ts'

const ROW_PREFIX = 'visits/'
const LAST_BAN_KEY = 'lastBanAtMs'
/** A row is written, and deleted within two days. */
const VISIT_COST = { rows: 2, bytes: 0 }
/**
 * Further visits of a peer in one period are refused. A ban calls the objects of two periods at
 * most twice each, which fits the Free plan's limit of 1,000 calls per request.
 */
const ROW_VISITS_MAX = 250
/** A network has one row for `ANY_PEER`, of which one payer may take only this many visits. */
const SHARED_VISITS_MAX = 10
/** One alarm deletes this many rows, and leaves the rest to another, so that no call waits long. */
const DELETIONS_MAX = 1_000

type Visit = ObjectAddress & Pick<Visitor, 'payer'>

const currentPeriod = () => Math.floor(Date.now() / VISIT_PERIOD_MS)

/** The padding makes the oldest rows sort first. */
const periodPrefix = (period: number) => ROW_PREFIX + `${period}`.padStart(8, '0')

const rowKey = (period: number, network: string, peer: Uint8Array) =>
  `${periodPrefix(period)}/${network}/${toBase64url(peer)}`

function mayAdd(row: readonly Visit[], object: ObjectAddress, { peer, payer }: Visitor): boolean {
  const isShared = peer.length === ANY_PEER.length
  const paidCount = row.filter((visit) => visit.payer === payer).length
  const hasRoom = row.length < ROW_VISITS_MAX && !(isShared && paidCount >= SHARED_VISITS_MAX)

  return hasRoom && !includesObject(row, object)
}

export class VisitIndex implements VisitService {
  readonly #env: ServiceEnv
  readonly #storage: DurableObjectStorage

  constructor(ctx: DurableObjectState, env: ServiceEnv) {
    this.#env = env
    this.#storage = ctx.storage
  }

  async add(object: ObjectAddress, visitors: readonly Visitor[]): Promise<VisitReceipt> {
    const network = networkOfRoom(object.name)
    const byRow = Map.groupBy(visitors, ({ peer }) => rowKey(currentPeriod(), network, peer))
    const outcomes = await Promise.all(
      [...byRow].map(([key, ofRow]) => this.#addToRow(key, object, ofRow)),
    )

    const lastBanAtMs = this.#storage.kv.get<number>(LAST_BAN_KEY) ?? 0
    return { isCovered: outcomes.every(Boolean), sinceBanMs: Date.now() - lastBanAtMs }
  }

  /** Resolves to true if the row then lists the object. A repeated visit is free. */
  async #addToRow(key: string, object: ObjectAddress, visitors: Visitor[]): Promise<boolean> {
    const payments = createPayments(this.#env)
    let row = this.#readRow(key)
    for (const visitor of visitors) {
      const { payer } = visitor
      if (!mayAdd(row, object, visitor)) {
        continue
      }

      // Other calls may change the row while we wait for the ledger.
      const isPaid = await payments.tryToPay(payer, VISIT_COST)
      row = this.#readRow(key)

      if (isPaid && mayAdd(row, object, visitor)) {
        await this.#writeRow(key, [...row, { ...object, payer }])
        return true
      }
    }

    return includesObject(row, object)
  }

  announceBan(network: string, peer: Uint8Array): Promise<number> {
    this.#storage.kv.put(LAST_BAN_KEY, Date.now())

    const current = this.#readRow(rowKey(currentPeriod(), network, peer))
    const earlier = this.#readRow(rowKey(currentPeriod() - 1, network, peer))
    const objects = [...current, ...earlier.filter((object) => !includesObject(current, object))]

    return refreshBansIn(this.#env, objects)
  }

  /** Deletes the expired rows. An alarm is pending for as long as there are any rows. */
  async alarm(): Promise<void> {
    const keys = this.#listOldestKeys(DELETIONS_MAX)
    const expiredKeys = keys.filter((key) => key < periodPrefix(currentPeriod() - 1))
    for (const key of expiredKeys) {
      this.#storage.kv.delete(key)
    }

    if (expiredKeys.length === DELETIONS_MAX) {
      await this.#storage.setAlarm(Date.now())
    } else if (expiredKeys.length < keys.length) {
      await this.#storage.setAlarm(Date.now() + DAY_MS)
    }
  }

  #readRow(key: string): Visit[] {
    return this.#storage.kv.get(key) ?? []
  }

  async #writeRow(key: string, row: readonly Visit[]): Promise<void> {
    const isFirstRow = this.#listOldestKeys(1).length === 0
    this.#storage.kv.put(key, row)

    if (isFirstRow) {
      await this.#storage.setAlarm(Date.now() + DAY_MS)
    }
  }

  #listOldestKeys(limit: number): string[] {
    return Array.from(this.#storage.kv.list({ prefix: ROW_PREFIX, limit }), ([key]) => key)
  }
}
