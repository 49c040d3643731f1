// Reports an object's peers to the visit index, which then brings their bans to the object even
// while it hibernates (protocol/features/admin/blacklist/visits.ts). Enrolled peers need no report.
//
// No ban is missed. One that follows a report finds the object in the index. One that precedes it
// shows in the receipt, and we then fetch the list. If the index refuses a visit or fails, the
// object has to fetch the list every few minutes instead.

import type { ObjectAddress } from '../../../../protocol/core/access/revocation.ts'
import { BoundedMap } from '../../../../protocol/core/base/containers/bounded-map.ts'
import { NEVER } from '../../../../protocol/core/base/units.ts'
import type { ServiceEnv } from '../../../../protocol/core/edge/service-object.ts'
import {
  FETCH_PAUSE_MS,
  LONG_COPY_AGE_MS,
  SHORT_COPY_AGE_MS,
} from '../../../../protocol/features/admin/blacklist/limits.ts'
import {
  ANY_PEER,
  VISIT_PERIOD_MS,
  type Visitor,
  type VisitReceipt,
  visitShardOf,
  visitsClient,
} from '../../../../protocol/features/admin/blacklist/visits.ts'
import type { BanRecipient, ConnectedPeer, SocketHost } from '../../../core/feature.ts'
import { logFailure } from '../../../core/log-failure.ts'

const NO_RECEIPT: VisitReceipt = { isCovered: false, sinceBanMs: 0 }
const REMEMBERED_OBJECTS_MAX = 4_096

/**
 * When each object must report all of its peers again. This usually outlasts hibernation, and an
 * object that has lost its entry just repeats its report.
 */
const dueTimesMs = new BoundedMap<string, number>(REMEMBERED_OBJECTS_MAX)

/** Enforces a copy of the list that is younger than this. Resolves to false if there is none. */
type EnforceList = (maxAgeMs: number) => Promise<boolean>

export class VisitReporter {
  readonly #env: ServiceEnv
  readonly #address: ObjectAddress
  readonly #key: string
  readonly #recipient: BanRecipient
  readonly #enforceList: EnforceList
  /** The peers that connect during one report share the next. */
  readonly #unreported: ConnectedPeer[] = []
  #isReporting = false

  constructor({ ctx, env }: SocketHost, recipient: BanRecipient, enforceList: EnforceList) {
    this.#env = env as ServiceEnv
    this.#address = { binding: recipient.binding, name: ctx.id.name ?? '' }
    this.#key = `${recipient.binding} ${ctx.id.name}`
    this.#recipient = recipient
    this.#enforceList = enforceList
  }

  /** The object may stay idle until this time without missing a ban. */
  get dueAtMs(): number {
    return dueTimesMs.get(this.#key) ?? 0
  }

  add(peer: ConnectedPeer): void {
    this.#unreported.push(peer)
    this.reportIfDue()
  }

  reportIfDue(): void {
    if (!this.#isReporting && (this.#unreported.length > 0 || Date.now() >= this.dueAtMs)) {
      void this.#report()
    }
  }

  async #report(): Promise<void> {
    const newcomers = this.#unreported.splice(0)

    // After a refusal the next report is due soon, so a newcomer causes another try for everyone.
    const isRenewal = Date.now() >= this.dueAtMs - LONG_COPY_AGE_MS
    const othersDueAtMs = isRenewal ? NEVER : this.dueAtMs

    // Until we have the receipt, nothing is certain.
    this.#isReporting = true
    dueTimesMs.delete(this.#key)

    const peers = isRenewal ? this.#recipient.listPeers() : newcomers
    let receipt = await this.#send(peers.filter(({ isEnrolled }) => !isEnrolled))

    // Whoever has some allowance left pays for the visit that stands for the refused ones.
    if (!receipt.isCovered) {
      const payers = new Set(this.#recipient.listPeers().map(({ payer }) => payer))
      receipt = await this.#send([...payers].map((payer) => ({ peer: ANY_PEER, payer })))
    }

    // A copy is dated by its arrival, so one from just after a ban may still lack it.
    const { isCovered, sinceBanMs } = receipt
    const usualAgeMs = isCovered ? LONG_COPY_AGE_MS : SHORT_COPY_AGE_MS
    const hasList = await this.#enforceList(Math.min(usualAgeMs, sinceBanMs - FETCH_PAUSE_MS))

    // The margin allows for the age of our copy, and for the wait until a client wakes us.
    const safeForMs = (isCovered ? VISIT_PERIOD_MS : LONG_COPY_AGE_MS) - SHORT_COPY_AGE_MS
    const dueAtMs = Date.now() + (hasList ? safeForMs : FETCH_PAUSE_MS)
    dueTimesMs.set(this.#key, Math.min(othersDueAtMs, dueAtMs))

    this.#isReporting = false
    this.reportIfDue()
  }

  async #send(visitors: readonly Visitor[]): Promise<VisitReceipt> {
    const byShard = Map.groupBy(visitors, ({ peer }) => visitShardOf(peer))

    try {
      const receipts = await Promise.all(
        [...byShard].map(([shard, some]) =>
          visitsClient(this.#env, shard).add(this.#address, some),
        ),
      )

      return {
        isCovered: receipts.every(({ isCovered }) => isCovered),
        sinceBanMs: Math.min(...receipts.map(({ sinceBanMs }) => sinceBanMs)),
      }
    } catch (error) {
      logFailure('a visit could not be reported', error)
      return NO_RECEIPT
    }
  }
}
