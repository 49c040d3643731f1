// Prints the tour, records it for the browser, and waits for the outcomes that its steps check. A
// check polls until it holds, so a slow machine only makes the tour longer. The deadline counts
// from the last progress, and exists to report a step that will never finish.

import { setTimeout as sleep } from 'node:timers/promises'
import { styleText } from 'node:util'
import type { TourStep } from '../../dashboard/tour/state.ts'

export const DEADLINE_MS = 180_000
const POLL_MS = 100
/** Without a terminal, progress is printed on separate lines, and so only this often. */
const LOG_EVERY_MS = 5_000
/** The time to read a step's introduction, and again to look at its result in the dashboard. */
const PAUSE_MS = 4_000
const BAR_WIDTH = 24

export class Narrator {
  readonly steps: readonly TourStep[]
  readonly #pauseMs: number
  readonly #closed = new AbortController()
  readonly #startMs = performance.now()
  #index = -1

  constructor(steps: readonly Pick<TourStep, 'title' | 'story' | 'network'>[], hasPauses: boolean) {
    this.steps = steps.map(({ title, story, network }) => ({
      title,
      story,
      network,
      state: 'waiting',
      checks: [],
      highlighted: [],
    }))

    this.#pauseMs = hasPauses ? PAUSE_MS : 0
  }

  get seconds(): number {
    return Math.round((performance.now() - this.#startMs) / 1_000)
  }

  get #step(): TourStep {
    return this.steps[this.#index] as TourStep
  }

  /** Introduces the next step, and runs it. */
  async tell(run: () => Promise<void>): Promise<void> {
    this.#index++
    const step = this.#step
    step.state = 'running'

    this.#print(styleText('bold', `\n[${this.#index + 1}/${this.steps.length}] ${step.title}`))
    this.#print(step.story.replace(/\s*(.{1,90})(?:\s|$)/g, '  $1\n'))
    await this.#wait(this.#pauseMs)

    await run()
    step.state = 'passed'
    await this.#wait(this.#pauseMs)
  }

  /** Marks the peers that this step is about in the dashboard's graph. */
  highlight(peers: readonly { name: string }[]): void {
    this.#step.highlighted = peers.map(({ name }) => name)
  }

  /** Draws arrows from each of these peers to the next in the dashboard's graph. */
  showRoute(names: readonly string[]): void {
    this.#step.highlighted = names
    this.#step.route = names
  }

  /** Prints a statement if it is true, and fails the tour otherwise. */
  check(isTrue: boolean, statement: string): void {
    if (!isTrue) {
      throw new Error(`this check did not hold: ${statement}`)
    }

    this.#step.checks.push(statement)
    delete this.#step.pending
    this.#print(
      `  ${styleText('green', '✓')} ${statement} ${styleText('dim', `(${this.seconds} s)`)}`,
    )
  }

  /** Shows a progress bar until `count()` reaches `total`, and then prints the statement. */
  async until(
    statement: string,
    total: number,
    count: () => number | Promise<number>,
  ): Promise<void> {
    let loggedMs = performance.now()
    let best = { done: 0, atMs: loggedMs }

    for (let done = await count(); done < total; done = await count()) {
      const nowMs = performance.now()
      if (done > best.done) {
        best = { done, atMs: nowMs }
      }

      if (nowMs - best.atMs > DEADLINE_MS) {
        throw new Error(
          `no progress for ${DEADLINE_MS / 1_000} s, at ${done} of ${total}: ${statement}`,
        )
      }

      this.#step.pending = { statement, done, total }

      const bar = '█'.repeat(Math.floor((BAR_WIDTH * done) / total)).padEnd(BAR_WIDTH, '░')
      if (process.stdout.isTTY) {
        this.#print(`  ${bar} ${done}/${total}`, '')
      } else if (nowMs - loggedMs > LOG_EVERY_MS) {
        this.#print(`  ${bar} ${done}/${total}`)
        loggedMs = nowMs
      }

      await this.#wait(POLL_MS)
    }

    this.check(true, statement)
  }

  /** Waits until the condition holds for every item at the same time. */
  untilAll<Item>(
    statement: string,
    items: readonly Item[],
    holds: (item: Item) => boolean,
  ): Promise<void> {
    return this.until(statement, items.length, () => items.filter(holds).length)
  }

  /** Ends the tour early. Whatever it is waiting for fails, and nothing more is printed. */
  close(): void {
    this.#closed.abort()
  }

  #wait(ms: number): Promise<void> {
    return sleep(ms, undefined, { signal: this.#closed.signal })
  }

  #print(text: string, end = '\n'): void {
    const erase = process.stdout.isTTY ? '\r\u001b[K' : ''
    if (!this.#closed.signal.aborted) {
      process.stdout.write(`${erase}${text}${end}`)
    }
  }
}
