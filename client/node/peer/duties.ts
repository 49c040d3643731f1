// The rooms, topics, documents and content of an always-on peer. Each duty is started again after it fails, with growing waits.

import { nowMs } from '../../core/index.ts'
import type { DutyStatus } from './api.ts'
import { CHECK_MS, RETRY_MAX_MS } from './limits.ts'

export interface Duty extends Pick<DutyStatus, 'kind' | 'name'> {
  start(): Promise<RunningDuty>
}

export interface RunningDuty {
  /** True if the duty must be started again. */
  isOver(): boolean
  bytes?(): number
  stop(): Promise<unknown>
}

interface Entry {
  readonly duty: Duty
  running: RunningDuty | undefined
  problem: string | undefined
  failures: number
  dueAtMs: number
}

export class Duties {
  readonly #entries = new Map<string, Entry>()
  readonly #log: (line: string) => void
  readonly #closed: AbortSignal

  /** The timer keeps the process alive until the client closes. */
  constructor(log: (line: string) => void, closed: AbortSignal) {
    this.#log = log
    this.#closed = closed
    const timer = setInterval(() => this.#check(), CHECK_MS)
    closed.addEventListener('abort', () => clearInterval(timer))
  }

  get size(): number {
    return this.#entries.size
  }

  get status(): readonly DutyStatus[] {
    return [...this.#entries.values()].map(({ duty: { kind, name }, running, problem }) => {
      const state = problem !== undefined ? 'failed' : running ? 'active' : 'starting'
      return { kind, name, state, problem, bytes: running?.bytes?.() ?? 0 }
    })
  }

  /** Replaces a duty of the same name, unless that one runs. A new invitation may work where the last one did not. */
  add(duty: Duty): void {
    const known = this.#entries.get(titleOf(duty))
    if (known !== undefined && known.problem === undefined) return
    this.#entries.set(titleOf(duty), {
      duty,
      running: undefined,
      problem: undefined,
      failures: 0,
      dueAtMs: 0,
    })
    this.#check()
  }

  async remove(duty: Duty): Promise<void> {
    const entry = this.#entries.get(titleOf(duty))
    if (this.#entries.delete(titleOf(duty))) this.#log(`${titleOf(duty)}: ended`)
    await entry?.running?.stop()
  }

  #check(): void {
    for (const entry of this.#entries.values())
      if (nowMs() >= entry.dueAtMs && entry.running?.isOver() !== false) void this.#start(entry)
  }

  async #start(entry: Entry): Promise<void> {
    const title = titleOf(entry.duty)
    entry.dueAtMs = Number.POSITIVE_INFINITY
    try {
      const running = await entry.duty.start()
      if (!this.#entries.has(title)) return void (await running.stop())
      if (entry.running === undefined || entry.problem !== undefined) this.#log(`${title}: active`)
      Object.assign(entry, { running, problem: undefined, failures: 0 })
    } catch (error) {
      const { message } = error as Error
      if (message !== entry.problem && !this.#closed.aborted)
        this.#log(`${title}: will try again: ${message}`)
      entry.problem = message
      entry.failures++
    }
    entry.dueAtMs = nowMs() + Math.min(RETRY_MAX_MS, CHECK_MS * 2 ** (entry.failures - 1))
  }
}

export function titleOf({ kind, name }: Duty): string {
  return `${kind} ${name}`
}
