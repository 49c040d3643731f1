// Keeps the messages of a replica (replica.ts) in order, although encrypting and decrypting them is
// asynchronous. Outgoing messages, live frames from the edge, and messages from peers each have a
// queue. These are apart from the log's queue, so that their work never waits behind a request.

import { WireError } from '../../protocol/core/base/bytes.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'

type Task = () => Promise<void>

interface FailureListener {
  /** Called when a task has failed because of a malformed message. */
  onDropped(reason: string): void
  onError(error: unknown): void
}

export class ReplicaQueues {
  readonly #listener: FailureListener
  readonly #outgoing = new SerialQueue()
  readonly #incomingLive = new SerialQueue()
  readonly #incomingFromPeers = new SerialQueue()
  #isClosed = false

  constructor(listener: FailureListener) {
    this.#listener = listener
  }

  send(task: Task): void {
    this.#enqueue(this.#outgoing, task)
  }

  receiveLive(task: Task): void {
    this.#enqueue(this.#incomingLive, task)
  }

  receiveFromPeer(task: Task): void {
    this.#enqueue(this.#incomingFromPeers, task)
  }

  /** Resolves when the tasks given to `send` so far have finished. */
  outgoingSettled(): Promise<void> {
    return this.#outgoing.settled()
  }

  /** Ignores further tasks. Those already queued still run. */
  close(): void {
    this.#isClosed = true
  }

  #enqueue(queue: SerialQueue, task: Task): void {
    if (this.#isClosed) {
      return
    }

    queue.run(task).catch((error) => {
      if (error instanceof WireError) {
        this.#listener.onDropped('malformed')
      } else {
        this.#listener.onError(error)
      }
    })
  }
}
