// The part of the metrics service that merges the evidence of all isolates, gives the verdict on
// the edge (protocol/core/edge/verdict.ts), and raises its alerts. While nothing fails, reports
// cause no write here.

import {
  CallLog,
  type Evidence,
  judge,
  NO_EVIDENCE,
  showsTrouble,
  type Verdict,
} from '../../../protocol/core/edge/verdict.ts'
import { listVerdictAlerts } from '../../../protocol/features/monitoring/alerts.ts'
import type { Alerting } from './alerting.ts'

const ROW_KEY = 'evidence'
/** While trouble lasts, we save at this interval, and whenever a status changes. */
const SAVE_EVERY_MS = 20_000
/**
 * An object that cannot write forgets that in hibernation. So a request for the verdict tries a
 * write if the last one is this old, which takes at most 1.5% of the Free plan's rows.
 */
const WRITE_CHECK_MS = 60_000

interface Row {
  readonly evidence: Evidence
  readonly savedAtMs: number
}

export class StoredVerdict {
  readonly #kv: SyncKvStorage
  readonly #alerting: Alerting
  readonly #log = new CallLog()
  #row: Row

  constructor(kv: SyncKvStorage, alerting: Alerting) {
    this.#kv = kv
    this.#alerting = alerting
    this.#row = kv.get<Row>(ROW_KEY) ?? { evidence: NO_EVIDENCE, savedAtMs: 0 }
    this.#log.merge(this.#row.evidence)
  }

  /** Throws if a write is due and fails. */
  add(reported: Evidence, nowMs: number): Verdict {
    this.#log.merge(reported)
    const evidence = this.#log.evidence(nowMs)
    const verdict = judge(evidence)

    const hasChanged = listStatuses(verdict) !== listStatuses(judge(this.#row.evidence))
    const isHealthy = [verdict, ...Object.values(verdict.parts)].every(
      ({ status }) => status === 'ok',
    )
    const isDue = !isHealthy && nowMs - this.#row.savedAtMs >= SAVE_EVERY_MS
    if (hasChanged || isDue) {
      this.#save(nowMs)
    }

    this.#alerting.raise(listVerdictAlerts(verdict, evidence), nowMs)
    return verdict
  }

  /** Throws if the edge cannot write. */
  checkStorage(nowMs: number): void {
    if (nowMs - this.#row.savedAtMs >= WRITE_CHECK_MS) {
      this.#save(nowMs)
    }
  }

  #save(nowMs: number): void {
    const evidence = this.#log.evidence(nowMs)
    const row = { evidence: showsTrouble(evidence) ? evidence : NO_EVIDENCE, savedAtMs: nowMs }
    this.#kv.put(ROW_KEY, row)
    this.#row = row
  }
}

function listStatuses(verdict: Verdict): string {
  return [verdict, ...Object.values(verdict.parts)].map(({ status }) => status).join()
}
