// Runs the backend's jobs with an ordinary Waypost client. The Durable Object calls `run` for each
// job, and `resume` when its alarm fires.
//
// Concurrent jobs share one session, which is closed soon after the last of them. Cloudflare may
// stop the object at any moment, with mail still unsent, so an alarm is pending whenever a session
// is open. Once it has closed, the alarm stays only if mail is left, or a job has been stored for
// later.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { equalBytes } from '../../../../protocol/core/base/formats/bytes.ts'
import { decodeCbor, encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import {
  type BackendHost,
  type JobRunner,
  readValue,
} from '../../../../protocol/features/server/backend-host.ts'
import {
  decodeJob,
  encodeFailure,
  encodeResult,
  type Job,
} from '../../../../protocol/features/server/jobs.ts'
import {
  type MailSchedule,
  NO_MAIL,
  retryDelayMs,
  scheduleAfterClosing,
  scheduleWhileOpen,
} from '../../../../protocol/features/server/schedule.ts'
import { wallClockMs } from '../../../host/index.ts'
import { IdlePool } from './idle-pool.ts'
import { JOBS, type JobContext } from './jobs.ts'
import { BackendSession, eraseReplacedIdentity } from './session.ts'

const LATER_PREFIX = 'later/'
/** The first key after all those with the prefix, because '0' follows '/' in ASCII. */
const LATER_PREFIX_END = 'later0'

interface LaterJob {
  readonly job: Job
  readonly dueAtMs: number
  readonly attempts: number
}

const decodeLaterJob = (bytes: Uint8Array) => decodeCbor(bytes)[0] as LaterJob

/** Opening the client costs more than most jobs, so a burst of calls should share it. */
const SESSION_IDLE_MS = 5_000

/** `IdlePool` tells its resources apart by name. We have only this one. */
const ONLY_SESSION = 'session'

const SCHEDULE_STORAGE_KEY = 'mail-schedule'

export class BackendClient implements JobRunner {
  readonly #host: BackendHost
  readonly #context: JobContext
  /** When the alarm must open a session to retry unsent mail, and how often it has done so. */
  #mailSchedule: MailSchedule

  constructor(host: BackendHost) {
    eraseReplacedIdentity(host)

    this.#host = host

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
      runLater: (job, atMs) => this.#runLater(job, atMs),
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

    await this.#runDueJobs()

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
    const jobTimes = this.#readLaterJobs().map(({ dueAtMs }) => dueAtMs)
    const times = [this.#mailSchedule.wakeAtMs, ...jobTimes].filter((atMs) => atMs !== undefined)
    this.#host.setAlarm(times.length > 0 ? Math.min(...times) : undefined)
  }

  // ---- jobs that are stored for later -----------------------------------------------------------

  /**
   * Schedules a job. Only one job of each name is stored, so if there is one already, the earlier
   * of the two times applies.
   */
  #runLater(job: Job, atMs: number): void {
    const existing = this.#readLaterJobs().find((stored) => stored.job.name === job.name)
    const dueAtMs = Math.min(atMs, existing?.dueAtMs ?? Infinity)
    this.#saveLaterJob({ job, dueAtMs, attempts: 0 })
    this.#setAlarm()
  }

  /** Runs the jobs that are due, one at a time. One that fails stays stored, with a later time. */
  async #runDueJobs(): Promise<void> {
    const due = this.#readLaterJobs().filter(({ dueAtMs }) => dueAtMs <= wallClockMs())

    for (const { job, attempts } of due) {
      // The retry is stored first, because the object may be stopped during the job.
      const dueAtMs = wallClockMs() + retryDelayMs(attempts)
      const retry = this.#saveLaterJob({ job, dueAtMs, attempts: attempts + 1 })
      await this.#runJob(job).then(
        () => this.#deleteUnlessChanged(job, retry),
        logFailure('doing a stored job'),
      )
    }
  }

  /**
   * Deletes a job that has succeeded. If its entry has changed, the job was added again while it
   * ran, and stays stored so that it runs once more.
   */
  #deleteUnlessChanged({ name }: Job, expected: Uint8Array): void {
    const key = LATER_PREFIX + name
    const stored = readValue(this.#host.store, key)
    if (stored !== undefined && equalBytes(stored, expected)) {
      this.#host.store.write(new Map([[key, undefined]]))
    }
  }

  #readLaterJobs(): LaterJob[] {
    return this.#host.store
      .read(LATER_PREFIX, LATER_PREFIX_END)
      .map(({ bytes }) => decodeLaterJob(bytes))
  }

  #saveLaterJob(later: LaterJob): Uint8Array {
    const bytes = encodeCbor([later], later.job.name)
    this.#host.store.write(new Map([[LATER_PREFIX + later.job.name, bytes]]))
    return bytes
  }
}

/** Work in the background has no caller, so its failures go to the Worker's log. */
function logFailure(activity: string): (error: unknown) => void {
  // biome-ignore lint/suspicious/noConsole: the log is where the operator looks
  return (error) => console.error(`Waypost's backend failed while ${activity}:`, error)
}
