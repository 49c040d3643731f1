// Holds the announcements that peer exchange (machine.ts) has received and not verified yet. The
// host verifies one at a time. Each verification is a numbered "task", and the peer that supplied
// an announcement is its "referrer".

export interface UnverifiedRecord {
  readonly referrer: string
  readonly bytes: Uint8Array
}

interface VerificationTask {
  readonly task: number
  readonly record: UnverifiedRecord
}

export class VerificationQueue {
  #waiting: UnverifiedRecord[] = []
  #running: VerificationTask | undefined
  #lastTask = 0

  get isBusy(): boolean {
    return this.#running !== undefined
  }

  add(record: UnverifiedRecord): void {
    this.#waiting.push(record)
  }

  /** Starts and returns the next task, unless one is running or nothing is waiting. */
  startNext(): VerificationTask | undefined {
    const record = this.isBusy ? undefined : this.#waiting.shift()
    if (record === undefined) {
      return undefined
    }

    this.#running = { task: ++this.#lastTask, record }
    return this.#running
  }

  /** Ends a task and returns its record. Returns undefined if that task is not running. */
  finish(task: number): UnverifiedRecord | undefined {
    const running = this.#running
    if (running?.task !== task) {
      return undefined
    }

    this.#running = undefined
    return running.record
  }

  /** Discards the waiting records of this referrer. */
  forgetReferrer(referrer: string): void {
    this.#waiting = this.#waiting.filter((record) => record.referrer !== referrer)
  }
}
