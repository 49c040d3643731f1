// The Worker never sees what happens on an open socket. So an object that cannot handle what a
// socket has sent tells the metrics service itself, for the verdict on the edge and its alerts.

import type { StoredPayer } from '../../protocol/core/edge/allowance/payer.ts'
import { findQuotaProblem } from '../../protocol/core/edge/allowance/quota.ts'
import { METRICS_SERVICE } from '../../protocol/core/edge/metrics.ts'
import { type ServiceEnv, serviceClient } from '../../protocol/core/edge/service-object.ts'
import {
  CallLog,
  type Evidence,
  findFailureCause,
  findObjectSubject,
  isAllowance,
  type VerdictService,
} from '../../protocol/core/edge/verdict.ts'
import { deployment } from './deployment.ts'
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

/** A broken release fails at every message, so an isolate reports at most this often. */
const FAILURES_EVERY_MS = 5_000

const isolateFailures = { log: new CallLog(), hasNews: false, reportedAtMs: 0 }

/** Reports the errors with which one object has failed to handle its sockets' messages. */
export class SocketFailures {
  readonly #env: ServiceEnv
  readonly #name: string
  readonly #getClassName: () => string

  /** A base class creates this before its subclass has set the name of the class. */
  constructor(ctx: DurableObjectState, env: ServiceEnv, getClassName: () => string) {
    this.#env = env
    this.#name = ctx.id.name ?? ''
    this.#getClassName = getClassName
    this.#reportIfDue()
  }

  /** Runs the handler of a message. If that fails, we report the error and pass it on. */
  watch(sender: StoredPayer, handle: () => Promise<void> | void): Promise<void> | void {
    const reportAndThrow = (error: unknown) => {
      this.note(sender, error)
      this.#reportIfDue()
      throw error
    }

    try {
      const handling = handle()
      return handling instanceof Promise ? handling.catch(reportAndThrow) : undefined
    } catch (error) {
      reportAndThrow(error)
    }
  }

  /**
   * Call this before a restart, which would cancel a report. The isolate keeps the failure until
   * the clients reconnect, and the next instance reports it.
   */
  note({ payer = 0 }: StoredPayer, error: unknown): void {
    if (findQuotaProblem(error) !== undefined) {
      return
    }

    logFailure("a socket's message could not be handled", error)

    // workerd hides the details of some errors of its storage.
    const isFromStorage = findFailureCause(error) === 'storage' || /internal error/.test(`${error}`)
    const atMs = Date.now()
    const failure = {
      cause: isFromStorage ? 'storage' : 'message',
      caller: payer,
      sinceMs: atMs,
    } as const

    const subject = findObjectSubject(this.#getClassName(), this.#name)
    isolateFailures.log.record({ ...subject, method: 'webSocketMessage', atMs, failure })
    isolateFailures.hasNews = true
  }

  #reportIfDue(): void {
    const nowMs = Date.now()
    if (isolateFailures.hasNews && nowMs - isolateFailures.reportedAtMs >= FAILURES_EVERY_MS) {
      Object.assign(isolateFailures, { hasNews: false, reportedAtMs: nowMs })
      void send(this.#env, isolateFailures.log.evidence(nowMs))
    }
  }
}

async function send(env: ServiceEnv, evidence: Evidence): Promise<void> {
  if (!deployment.features.some(({ services }) => services?.[METRICS_SERVICE])) {
    return
  }

  try {
    await serviceClient<VerdictService>(env, METRICS_SERVICE).judge(evidence)
  } catch (error) {
    logFailure('a failure could not be reported', error)
  }
}
