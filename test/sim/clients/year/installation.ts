// The life of a device's storage. Waypost's promises to a device last as long as its storage does,
// so the ledgers treat a device that was wiped as a new one.

import { NEVER } from '../application.ts'

export class Installation {
  readonly userId: string
  readonly name: string
  /** When each session began during which the application was online and undisturbed. */
  readonly sessionsAtMs: number[] = []
  /** When a tab was killed or cut off in the middle of its work. */
  readonly interruptionsAtMs: number[] = []
  isLost = false

  constructor(userId: string, name: string) {
    this.userId = userId
    this.name = name
  }

  /** When the first undisturbed session after this time began. */
  nextSessionAtMs(afterMs: number): number {
    return this.sessionsAtMs.find((atMs) => atMs > afterMs) ?? NEVER
  }
}
