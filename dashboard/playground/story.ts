// A story gives an experiment's script its actions, and keeps the list of steps that the visitor
// sees. A step is marked as done only once its effect has been observed in the clients.

import { orAborted, sleep } from '../../protocol/core/base/promises.ts'
import type { ChatMessage, User } from './device/user.ts'

interface StoryStep {
  readonly text: string
  readonly state: 'running' | 'done' | 'failed'
}

const POLL_MS = 50
const KEYSTROKE_MS = 45
/** A step fails if its effect cannot be seen after this long. */
const WAIT_MAX_MS = 45_000

export class Story {
  readonly signal: AbortSignal
  readonly #onChange: () => void
  readonly #steps: StoryStep[] = []
  #suggestion: string | undefined

  constructor(signal: AbortSignal, onChange: () => void) {
    this.signal = signal
    this.#onChange = onChange
  }

  get steps(): readonly StoryStep[] {
    return this.#steps
  }

  /** What the visitor could do next. It is set when all steps are done. */
  get suggestion(): string | undefined {
    return this.#suggestion
  }

  /** Runs a script that resolves to its suggestion. A failure becomes the story's last step. */
  async play(script: () => Promise<string>): Promise<void> {
    try {
      this.#suggestion = await script()
    } catch (error) {
      // The failure replaces the step that was running, if there was one.
      const running = this.#steps.at(-1)?.state === 'running' ? this.#steps.pop() : undefined
      const text = `${running?.text ?? 'This'} failed: ${(error as Error).message}.`
      this.#steps.push({ text, state: 'failed' })
    }

    this.#onChange()
  }

  /**
   * Shows `activity` as a running step until `work` has finished. The text that `work` resolves to
   * then replaces it. If there is no such text, the step disappears.
   */
  async step(activity: string, work: () => Promise<string | undefined>): Promise<void> {
    this.signal.throwIfAborted()
    this.#steps.push({ text: activity, state: 'running' })
    this.#onChange()

    const outcome = await orAborted(work(), this.signal)
    this.#steps.pop()

    if (outcome !== undefined) {
      this.#steps.push({ text: outcome, state: 'done' })
    }
  }

  /** Polls `check` until it returns a truthy value, and resolves to that. Throws on a timeout. */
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
   * The users share a text, the notes, in which each has a line. This picks one of `items` that is
   * not in the notes yet, types it at the end of the user's line, and resolves to it.
   */
  async type(
    { notes }: User,
    items: readonly string[],
    { isPasted = false } = {},
  ): Promise<string> {
    this.signal.throwIfAborted()

    const item = findUnused(items, notes.text)
    const text = `, ${item}`
    const keystrokesLeft = isPasted ? [text] : [...text]
    notes.moveToOwnLine()

    // If the story is aborted, we insert the rest at once, so that it cannot mix with the next
    // story's typing. Emptying the list also ends the loop below.
    const finish = () => {
      const rest = keystrokesLeft.splice(0)
      notes.insertAtCaret(rest.join(''))
    }
    this.signal.addEventListener('abort', finish)

    while (keystrokesLeft.length > 0) {
      notes.insertAtCaret(keystrokesLeft.shift() as string)
      await sleep(KEYSTROKE_MS)
    }

    this.signal.removeEventListener('abort', finish)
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

    const isNewCopy = (message: ChatMessage) => message.text === text && !earlier.has(message)
    return this.until(() => to.messages.find(isNewCopy))
  }
}

/** Returns the first item that is not in the text. If all are, it tries "ITEM no. 2", and so on. */
function findUnused(items: readonly string[], text: string): string {
  for (let round = 1; ; round++) {
    const candidates = round === 1 ? items : items.map((item) => `${item} no. ${round}`)
    const unused = candidates.find((item) => !text.includes(item))
    if (unused !== undefined) {
      return unused
    }
  }
}
