// The edge's extra duties in the agreement of a whole network. It creates that agreement itself,
// and regularly reviews which of the connected peers should be its members. The current members
// then vote on the new list. protocol/features/agreement/network-members.ts makes the choice.

import { foundingValue } from '../../../protocol/features/agreement/epoch.ts'
import type { Ledger } from '../../../protocol/features/agreement/ledger.ts'
import {
  type Applicant,
  nextMembers,
} from '../../../protocol/features/agreement/network-members.ts'
import { sortPeers } from '../../../protocol/features/agreement/peer-order.ts'
import type { Alarm } from '../../core/alarm.ts'
import type { StoredLog } from './stored-log.ts'

/** How often the members are reviewed within the time that it takes to become one. */
const REVIEWS_PER_MEMBER_AGE = 12
/** The storage key of the time at which the next review is due. */
const REVIEW_TIME_KEY = 'reviewAtMs'

export interface ConnectedPeer extends Applicant {
  readonly connectionId: string
}

export class NetworkMembers {
  readonly #kv: SyncKvStorage
  readonly #alarm: Alarm
  readonly #memberAgeMs: number
  readonly #reviewIntervalMs: number

  /** `memberAgeMs` is how long a peer must be connected before it can become a member. */
  constructor(kv: SyncKvStorage, alarm: Alarm, memberAgeMs: number) {
    this.#kv = kv
    this.#alarm = alarm
    this.#memberAgeMs = memberAgeMs
    this.#reviewIntervalMs = Math.ceil(memberAgeMs / REVIEWS_PER_MEMBER_AGE)
  }

  /**
   * Creates the agreement, with the edge as its only member until the first review finds others.
   */
  async createAgreement(log: StoredLog): Promise<void> {
    const { signer } = log
    const founding = await signer.signProposal({
      agreement: await log.hashRoom(),
      seen: 0,
      key: 'founding',
      value: foundingValue(signer.id, [signer.id]),
    })

    log.adoptFounding(founding)
  }

  scheduleReview(): void {
    this.#alarm.noLaterThan(Date.now() + this.#reviewIntervalMs)
  }

  /** Called when the alarm has fired. Sets it again, and returns true if a review is due now. */
  tryBeginReview(): boolean {
    const dueAtMs = this.#kv.get<number>(REVIEW_TIME_KEY) ?? 0
    if (Date.now() < dueAtMs) {
      this.#alarm.noLaterThan(dueAtMs)
      return false
    }

    this.#kv.put(REVIEW_TIME_KEY, Date.now() + this.#reviewIntervalMs)
    this.scheduleReview()
    return true
  }

  /** Proposes a new member list if the connected peers call for one. */
  async review(log: StoredLog, connected: readonly ConnectedPeer[]): Promise<void> {
    const { signer } = log
    const ledger = log.ledger as Ledger // `createAgreement` has run when the log was opened.

    // Before the first decision, the only member is the edge itself.
    const isFirstList = ledger.lastNumber === 0
    const current = isFirstList ? [] : ledger.epoch.members
    const chosen = nextMembers(current, connected, this.#memberAgeMs)
    if (chosen === undefined) {
      return
    }

    const members = sortPeers(chosen)
    if (isAlreadyProposed(ledger, members)) {
      return
    }

    // Each member votes from one device. Current members keep theirs, and a new member gets the one
    // that is connected now.
    const connections = new Map(connected.map(({ peer, connectionId }) => [peer, connectionId]))
    const devices = members.map(
      (peer) => (ledger.votingDevice(peer) ?? connections.get(peer)) as string,
    )

    const proposal = await signer.signProposal({
      agreement: ledger.founding.id,
      seen: ledger.lastNumber,
      key: 'members',
      value: members,
      devices,
    })

    // Nobody could vote on the first list, so the edge decides it alone.
    if (isFirstList) {
      await log.submitOwn(await signer.certifyFirst(ledger.founding, proposal))
    } else {
      await log.submitOwn({ kind: 'proposal', proposal })
    }
  }
}

function isAlreadyProposed({ open }: Ledger, members: readonly string[]): boolean {
  return [...open.values()].some(
    ({ key, value }) => key === 'members' && String(value) === String(members),
  )
}
