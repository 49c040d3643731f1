// Runs the jobs of the *backend*, the Durable Object that acts for the application's server, with
// an ordinary Waypost client. The object calls `run` for each job, and `resume` when its alarm
// fires.
//
// Concurrent jobs share one open client, the *session*, which is closed soon after the last of
// them. Cloudflare may stop the object at any moment, with mail still unsent, so an alarm is
// pending whenever a session is open. Once it has closed, the alarm stays only if mail is left,
// or a job has been stored for later.

import { decodeCbor, encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import {
  type BackendHost,
  type JobRunner,
  readValue,
} from '../../../protocol/server/backend-host.ts'
import { decodeJob, encodeFailure, encodeResult, type Job } from '../../../protocol/server/jobs.ts'
import {
  type MailSchedule,
  NO_MAIL,
  scheduleAfterClosing,
  scheduleWhileOpen,
} from '../../../protocol/server/schedule.ts'
import { wallClockMs } from '../../core/index.ts'
import { eraseReplacedIdentity } from './backend-identity.ts'
import { IdlePool } from './idle-pool.ts'
import type { JobContext } from './job-context.ts'
import { JOBS } from './jobs.ts'
import { LaterJobs } from './later-jobs.ts'
import { BackendSession } from './session.ts'

/** Opening the client costs more than most jobs, so a burst of calls should share it. */
const SESSION_IDLE_MS = 5_000

/** `IdlePool` tells its resources apart by name. We have only this one. */
const ONLY_SESSION = 'session'

const SCHEDULE_STORAGE_KEY = 'mail-schedule'

export class BackendClient implements JobRunner {
  readonly #host: BackendHost
  readonly #laterJobs: LaterJobs
  readonly #context: JobContext
  /** When the alarm must open a session to retry unsent mail, and how often it has done so. */
  #mailSchedule: MailSchedule

  constructor(host: BackendHost) {
    eraseReplacedIdentity(host)

    this.#host = host
    this.#laterJobs = new LaterJobs(host.store)

    const stored = readValue(host.store, SCHEDULE_STORAGE_KEY)
    this.#mailSchedule = stored === undefined ? NO_MAIL : (decodeCbor(stored)[0] as MailSchedule)

    const sessions = new IdlePool<BackendSession>({
      idleMs: SESSION_IDLE_MS,
      open: () => this.#openSession(),
      isUsable: (session) => !session.isClosed,
      close: (session) => this.#closeSession(session),
      onCloseError: logFailure('closing its client'),
    })

    this.#context = {
      host,
      withSession: (work) => sessions.use(ONLY_SESSION, work),
      runLater: (job, atMs) => {
        this.#laterJobs.add(job, atMs)
        this.#setAlarm()
      },
    }
  }

  /** A job's failure is encoded as its outcome. Undecodable bytes are a bug, and throw. */
  run(bytes: Uint8Array): Promise<Uint8Array> {
    return this.#runJob(decodeJob(bytes)).then(encodeResult, encodeFailure)
  }

  /**
   * Called by the alarm. It runs the stored jobs that are due, and sends the mail that is waiting.
   */
  async resume(): Promise<void> {
    // The next wake-up is stored first, because the object may be stopped during the work.
    const { wakeAtMs } = this.#mailSchedule
    const isMailDue = wakeAtMs !== undefined && wakeAtMs <= wallClockMs()
    if (isMailDue) {
      this.#armMailRetry()
    }

    await this.#laterJobs.runDue((job) => this.#runJob(job), logFailure('doing a stored job'))

    if (isMailDue) {
      await this.#context
        .withSession((session) => this.#sendMailAndResetBackoff(session))
        .catch(logFailure('sending its stored mail'))
    }

    this.#setAlarm()
  }

  async #runJob({ name, input }: Job): Promise<unknown> {
    if (!Object.hasOwn(JOBS, name)) {
      throw new WaypostError('version-mismatch', `the edge's backend has no job '${name}'`)
    }

    const implementation = JOBS[name] as (context: JobContext, input: unknown) => Promise<unknown>
    return implementation(this.#context, input)
  }

  /**
   * An open session sends its mail by itself, so we only wait for that. `#closeSession` resets the
   * backoff too, but a busy session may never close.
   */
  async #sendMailAndResetBackoff(session: BackendSession): Promise<void> {
    await session.waitForOutbox()

    if (session.backlog === 'unsent') {
      return
    }

    // The session is still open and may store more mail, so we start a fresh schedule.
    this.#mailSchedule = NO_MAIL
    this.#armMailRetry()
  }

  #openSession(): Promise<BackendSession> {
    this.#armMailRetry()
    return BackendSession.open(this.#host)
  }

  async #closeSession(session: BackendSession): Promise<void> {
    const { backlog } = session
    await session.close()
    this.#reschedule(scheduleAfterClosing(this.#mailSchedule, backlog, wallClockMs()))
  }

  /**
   * Makes sure that the alarm will retry any mail if the object is stopped now. If the previous
   * retry has come due, the next one gets a longer delay. Otherwise the backoff stays as it is.
   */
  #armMailRetry(): void {
    this.#reschedule(scheduleWhileOpen(this.#mailSchedule, wallClockMs()))
  }

  #reschedule(schedule: MailSchedule): void {
    this.#mailSchedule = schedule
    this.#host.store.write(
      new Map([[SCHEDULE_STORAGE_KEY, encodeCbor([schedule], 'the schedule')]]),
    )
    this.#setAlarm()
  }

  #setAlarm(): void {
    const times = [this.#mailSchedule.wakeAtMs, ...this.#laterJobs.dueTimesMs].filter(
      (atMs) => atMs !== undefined,
    )
    this.#host.setAlarm(times.length > 0 ? Math.min(...times) : undefined)
  }
}

/** Work in the background has no caller, so its failures go to the Worker's log. */
function logFailure(activity: string): (error: unknown) => void {
  // biome-ignore lint/suspicious/noConsole: the log is where the operator looks
  return (error) => console.error(`Waypost's backend failed while ${activity}:`, error)
}
