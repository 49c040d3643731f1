// The edge sends a document's log in pages, on the same socket as its responses to our requests. We
// handle a response as soon as it arrives, but pages wait in a queue until they are decrypted. A
// response can therefore overtake the pages before it. These counts tell when they have caught up.

export class PageCounter {
  #receivedCount = 0
  #readCount = 0
  #receivedAtLastResponse = 0
  #receivedAtStaleResponse = 0

  get receivedCount(): number {
    return this.#receivedCount
  }

  /** Until this is true, our copy of the log may lack the entry that the edge has just accepted. */
  get isReadUpToLastResponse(): boolean {
    return this.#readCount >= this.#receivedAtLastResponse
  }

  /**
   * The response `stale` means that a request was based on an outdated state of the document. Until
   * this is true, repeating the request would get the same response.
   */
  get isReadUpToStaleResponse(): boolean {
    return this.#readCount >= this.#receivedAtStaleResponse
  }

  countReceived(): void {
    this.#receivedCount++
  }

  countRead(): void {
    this.#readCount++
  }

  recordResponse({ isStale }: { readonly isStale: boolean }): void {
    this.#receivedAtLastResponse = this.#receivedCount

    if (isStale) {
      this.#receivedAtStaleResponse = this.#receivedCount
    }
  }
}
