// Limits the chunks that all transfers of a client have in flight in one direction. The rules are
// in protocol/features/attachments/window.ts.

import { orAborted } from '../../../protocol/core/base/promises.ts'
import {
  type ChunkOutcome,
  OVERDUE_CHUNK_MS,
  resizeWindow,
  WINDOW_CHUNKS_MIN,
} from '../../../protocol/features/attachments/window.ts'
import { nowMs } from '../../host/index.ts'

interface Turn {
  readonly start: () => void
  readonly displace: () => void
}

export class ChunkWindow {
  #size = WINDOW_CHUNKS_MIN
  /** Both sets are in the order of arrival. */
  readonly #waiting = new Set<Turn>()
  readonly #inFlight = new Set<Turn>()

  /**
   * True if another chunk would start at once. A transfer adds a second chunk only then, so each
   * has about one chunk waiting, and a small file never waits for the whole of a large one.
   */
  get hasRoom(): boolean {
    return this.#inFlight.size < this.#size
  }

  /**
   * Calls `send` when it is the chunk's turn. If the chunk has to make way for an older one, the
   * signal that `send` was given aborts, and the result is `displaced`.
   */
  async run<Result>(
    { bytes, signal }: { readonly bytes: number; readonly signal: AbortSignal },
    send: (signal: AbortSignal) => Promise<Result>,
    isSuccess: (result: Result) => boolean,
  ): Promise<Result | 'displaced'> {
    const started = Promise.withResolvers<void>()
    const displaced = new AbortController()
    const turn = { start: () => started.resolve(), displace: () => displaced.abort() }
    let overdueTimer: ReturnType<typeof setTimeout> | undefined

    this.#waiting.add(turn)
    this.#startWaiting()

    try {
      await orAborted(started.promise, signal)
      overdueTimer = setTimeout(() => this.#keepOnlyOldest(), OVERDUE_CHUNK_MS)

      const startedAtMs = nowMs()
      const result = await send(AbortSignal.any([signal, displaced.signal]))
      const durationMs = nowMs() - startedAtMs
      this.#resize(
        isSuccess(result) ? { kind: 'transferred', bytes, durationMs } : { kind: 'failed' },
      )

      return result
    } catch (error) {
      if (displaced.signal.aborted && !signal.aborted) {
        return 'displaced'
      }

      throw error
    } finally {
      clearTimeout(overdueTimer)
      this.#waiting.delete(turn)
      this.#inFlight.delete(turn)
      this.#startWaiting()
    }
  }

  #resize(outcome: ChunkOutcome): void {
    this.#size = resizeWindow(this.#size, outcome)
  }

  #startWaiting(): void {
    for (const turn of this.#waiting) {
      if (!this.hasRoom) {
        return
      }

      this.#waiting.delete(turn)
      this.#inFlight.add(turn)
      turn.start()
    }
  }

  #keepOnlyOldest(): void {
    this.#resize({ kind: 'failed' })

    const [_oldest, ...others] = this.#inFlight
    for (const turn of others) {
      turn.displace()
    }
  }
}
