// Collects the disagreements between two cryptography implementations. It runs in Node, in workerd
// and in a browser page.

import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'

type Bytes = Uint8Array | undefined

export class Findings {
  readonly wrong: string[] = []
  /** Number of checks that ran. An empty list of findings proves nothing if no check ran. */
  checks = 0

  holds(what: string, good: boolean): void {
    this.checks++
    if (!good) {
      this.wrong.push(what)
    }
  }

  same(what: string, one: Bytes, other: Bytes): void {
    this.holds(what, one !== undefined && other !== undefined && equalBytes(one, other))
  }

  differ(what: string, one: Bytes, other: Bytes): void {
    this.holds(what, one !== undefined && other !== undefined && !equalBytes(one, other))
  }

  /** Checks that `work` rejects with a CryptoError rather than with a platform error. */
  async refuses(what: string, work: Promise<unknown>): Promise<void> {
    const thrown = await work.then(
      () => undefined,
      (error: unknown) => error,
    )
    this.holds(what, thrown instanceof Error && thrown.name === 'CryptoError')
  }
}
