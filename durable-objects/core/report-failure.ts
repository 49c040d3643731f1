// The Worker never sees what happens on an open socket. So an object that cannot store what a
// socket has sent tells the metrics service itself, for the verdict on the edge and its alerts.

import { findQuotaProblem } from '../../protocol/core/edge/allowance/quota.ts'
import { METRICS_SERVICE } from '../../protocol/core/edge/metrics.ts'
import { type ServiceEnv, serviceClient } from '../../protocol/core/edge/service-object.ts'
import {
  type Evidence,
  isAllowance,
  type Outcome,
  type Part,
  type VerdictService,
} from '../../protocol/core/edge/verdict.ts'
import { EdgeObject } from './edge-object.ts'
import { logFailure } from './log-failure.ts'

/** Anyone can cause refusals, so an isolate reports only one of each kind in this time. */
const REFUSAL_EVERY_MS = 60_000

const reportedAtMs = { allowance: 0, edge: 0 }

/** Reports the error in the background, if its cause is a quota. */
export function reportQuotaRefusal(env: ServiceEnv, error: unknown): void {
  const problem = findQuotaProblem(error)
  if (problem === undefined) {
    return
  }

  const atMs = Date.now()
  const scope = isAllowance(problem) ? 'allowance' : 'edge'
  if (atMs - reportedAtMs[scope] >= REFUSAL_EVERY_MS) {
    reportedAtMs[scope] = atMs
    void send(env, { outcomes: [], refusals: [{ problem, atMs }] })
  }
}

let notedFailure: Outcome | undefined

/**
 * An object must restart at once after a failed write, which would cancel a report. The isolate
 * therefore keeps the failure until the clients reconnect, and the next instance reports it.
 */
export function noteStorageFailure(part: Part, object: string): void {
  const atMs = Date.now()
  const failure = { cause: 'storage', sinceMs: atMs } as const
  notedFailure = { part, object, method: 'webSocketMessage', atMs, failure }
}

export function reportNotedFailure(env: ServiceEnv): void {
  if (notedFailure !== undefined) {
    void send(env, { outcomes: [notedFailure], refusals: [] })
    notedFailure = undefined
  }
}

async function send(env: ServiceEnv, evidence: Evidence): Promise<void> {
  if (!EdgeObject.features.some(({ services }) => services?.[METRICS_SERVICE])) {
    return
  }

  try {
    await serviceClient<VerdictService>(env, METRICS_SERVICE).judge(evidence)
  } catch (error) {
    logFailure('a failed write could not be reported', error)
  }
}
