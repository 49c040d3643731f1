// Each reliable message of a topic names its publisher's previous one, its *predecessor*, so that
// subscribers can detect gaps. This class tells the publisher which id to name. A message that has
// failed must not be named, because subscribers would wait for it.

export class PredecessorChain {
  /** The id of the last accepted message, followed by those of later ones that may still fail. */
  #ids: string[] = []

  /** The predecessor of the next message. */
  get last(): string | undefined {
    return this.#ids.at(-1)
  }

  add(id: string): void {
    this.#ids.push(id)
  }

  /** An accepted message can no longer fail, so no earlier one will be needed. */
  onAccepted(id: string): void {
    const index = this.#ids.indexOf(id)
    if (index > 0) {
      this.#ids.splice(0, index)
    }
  }

  onFailed(id: string): void {
    this.#ids = this.#ids.filter((other) => other !== id)
  }
}
