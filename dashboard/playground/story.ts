// Acts for Ada and Bob after a click, and keeps the list of what happened. A step is marked as done
// only once its effect has been observed in the clients.

import { orAborted, sleep } from '../../protocol/core/base/promises.ts'
import type { ChatMessage, User } from './device/user.ts'

export interface Step {
  text: string
  state: 'running' | 'done' | 'failed'
}

type Items = readonly [string, ...string[]]

const POLL_MS = 50
const KEYSTROKE_MS = 45
/** A step fails if its effect cannot be seen after this long. */
const WAIT_MAX_MS = 45_000

export class Story {
  readonly steps: Step[] = []
  /** What the visitor could do next. It is set when all steps are done. */
  suggestion: string | undefined
  readonly signal: AbortSignal
  readonly #onChange: () => void

  constructor(signal: AbortSignal, onChange: () => void) {
    this.signal = signal
    this.#onChange = onChange
  }

  /** Runs a script that resolves to its suggestion. A failure becomes the story's last step. */
  async play(script: () => Promise<string>): Promise<void> {
    try {
      this.suggestion = await script()
    } catch (error) {
      const running = this.steps.at(-1)?.state === 'running' ? this.steps.pop() : undefined
      const text = `${running?.text ?? 'This'} failed: ${(error as Error).message}.`
      this.steps.push({ text, state: 'failed' })
    }
    this.#onChange()
  }

  /** Shows the activity while the work runs, and then the outcome that it returns, if any. */
  async step(activity: string, work: () => Promise<string | undefined>): Promise<void> {
    this.signal.throwIfAborted()
    this.steps.push({ text: activity, state: 'running' })
    this.#onChange()

    const outcome = await orAborted(work(), this.signal)
    this.steps.pop()
    if (outcome !== undefined) {
      this.steps.push({ text: outcome, state: 'done' })
    }
  }

  async until<Value>(check: () => Value | false | undefined): Promise<Value> {
    for (let waitedMs = 0; waitedMs < WAIT_MAX_MS; waitedMs += POLL_MS) {
      const value = check()
      if (value) {
        return value
      }
      await sleep(POLL_MS, this.signal)
    }

    throw new Error(`it did not happen within ${WAIT_MAX_MS / 1_000} seconds`)
  }

  /**
   * Adds the first item that the notes lack to the user's line, and resolves to it. Once they have
   * all of them, it starts again, so that repeating an experiment does not make the notes grow.
   */
  async type({ notes }: User, items: Items, { isPasted = false } = {}): Promise<string> {
    const unused = items.find((item) => !notes.text.includes(item))
    if (unused === undefined) {
      for (const item of items) {
        notes.remove(`, ${item}`)
      }
    }

    const item = unused ?? items[0]
    const text = `, ${item}`
    notes.moveToOwnLine()

    for (const input of isPasted ? [text] : text) {
      notes.insertAtCaret(input)
      // An interrupted story finishes its word at once.
      if (!this.signal.aborted) {
        await sleep(KEYSTROKE_MS)
      }
    }

    return item
  }

  /** Resolves to the sender's copy of the message. */
  async send(from: User, text: string): Promise<ChatMessage> {
    const message = await from.say(text)
    if (message.error !== undefined) {
      throw new Error(message.error)
    }
    return message
  }

  /** Resolves to the receiver's copy of the message. */
  async deliver(from: User, to: User, text: string): Promise<ChatMessage> {
    const earlier = new Set(to.messages)
    await this.send(from, text)

    return this.until(() => to.messages.find((each) => each.text === text && !earlier.has(each)))
  }
}
