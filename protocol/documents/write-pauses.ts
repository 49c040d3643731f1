// Decides when the edge holds back a document's writers, so that an admin can remove one of them.
// The admin must first read the whole log, and a malicious writer could otherwise keep changing it.
// A *checkpoint* is a snapshot that replaces the beginning of the log.

import { REMOVAL_PAUSE_MS } from './limits.ts'

export class WritePauses {
  #allPausedUntilMs = 0
  #adminReadsUntilMs = 0

  /** True while neither edits nor checkpoints are accepted. */
  isAppendingPaused(nowMs: number): boolean {
    return nowMs < this.#allPausedUntilMs
  }

  /** True while only admins may replace the checkpoint, which one of them is downloading. */
  isAdminReading(nowMs: number): boolean {
    return nowMs < this.#adminReadsUntilMs
  }

  /** An admin has been sent a part of the log, and has more to read. */
  pauseCheckpoints(nowMs: number): void {
    this.#adminReadsUntilMs = nowMs + REMOVAL_PAUSE_MS
  }

  /** A removal was refused, because the log has grown since its author read it. */
  pauseForRemoval(nowMs: number): void {
    this.#allPausedUntilMs = nowMs + REMOVAL_PAUSE_MS
  }

  resumeAppending(): void {
    this.#allPausedUntilMs = 0
  }
}
