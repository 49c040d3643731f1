// What the traffic pages of all libraries share. The guest announces a number of messages, and
// sends them all at once. The host says when it has them all, and answers a ping immediately.

export type Message = Uint8Array | number | 'ping' | 'pong' | 'complete'

/** A library without priorities ignores the second argument. */
type Send = (message: Message, priority: 'low' | 'normal' | 'critical') => unknown

export interface Burst {
  readonly count: number
  readonly messageBytes: number
}

declare global {
  var trafficGuest: TrafficGuest
}

/** Returns a function that gives the host's answer to a message, if it has one. */
export function createResponder(): (message: unknown) => Message | undefined {
  // This can be negative for a while, because PeerJS does not keep the order by default.
  let missingCount = 0

  return (message) => {
    if (message === 'ping') {
      return 'pong'
    }

    missingCount += typeof message === 'number' ? message : -1
    return missingCount === 0 ? 'complete' : undefined
  }
}

export class TrafficGuest {
  readonly #send: Send
  readonly #onAnswer = new Map<unknown, () => void>()

  constructor(send: Send) {
    this.#send = send
  }

  receive(answer: unknown): void {
    this.#onAnswer.get(answer)?.()
  }

  timePing(): Promise<number> {
    return this.#timeUntil('pong', () => this.#send('ping', 'critical'))
  }

  timeBurst({ count, messageBytes }: Burst, priority: 'low' | 'normal'): Promise<number> {
    const randomMessage = () => crypto.getRandomValues(new Uint8Array(messageBytes))
    const messages = [count, ...Array.from({ length: count }, randomMessage)]

    return this.#timeUntil('complete', () =>
      Promise.all(messages.map((message) => this.#send(message, priority))),
    )
  }

  /** The clock stops at the answer, because a send resolves at another point in each library. */
  async #timeUntil(answer: Message, send: () => unknown): Promise<number> {
    const startedAtMs = performance.now()
    const answered = new Promise<number>((resolve) => {
      this.#onAnswer.set(answer, () => resolve(performance.now()))
    })

    const [answeredAtMs] = await Promise.all([answered, send()])
    return answeredAtMs - startedAtMs
  }
}
