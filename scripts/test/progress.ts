// Shows how far the tests are. A terminal gets one line that is rewritten, and a log gets a new
// line for each tenth of the files.

import { countTests, type FileResult } from './results.ts'

const LOG_LINES = 10
const CLEAR_LINE = '\r\x1b[K'

export function formatDuration(ms: number): string {
  const seconds = Math.round(ms / 1_000)
  return seconds < 60 ? `${seconds} s` : `${Math.floor(seconds / 60)} min ${seconds % 60} s`
}

export class Progress {
  readonly #fileCount: number
  readonly #startedMs = performance.now()
  #linesLogged = 0

  constructor(fileCount: number) {
    this.#fileCount = fileCount
  }

  update(results: readonly FileResult[]): void {
    const done = Math.min(results.length, this.#fileCount)
    const { passed, failed } = countTests(results)
    const elapsed = formatDuration(performance.now() - this.#startedMs)
    const failing = failed > 0 ? ` (${failed} failing)` : ''
    const line = `     ${done} of ${this.#fileCount} files, ${passed + failed} tests${failing}, ${elapsed}`

    if (process.stdout.isTTY) {
      process.stdout.write(CLEAR_LINE + line)
      return
    }

    const linesDue = Math.floor((done / this.#fileCount) * LOG_LINES)
    if (linesDue > this.#linesLogged) {
      this.#linesLogged = linesDue
      console.log(line)
    }
  }

  /** Makes room for other output. */
  clear(): void {
    if (process.stdout.isTTY) {
      process.stdout.write(CLEAR_LINE)
    }
  }
}
