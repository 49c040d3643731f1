// Keeps a document connected to the edge, and runs the work on that connection.
//
// Cryptography is asynchronous, so the work runs as tasks in a single queue. A task that fails ends
// its connection, and the next connection resumes from what the device has stored.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import type { DocumentFrame } from '../../protocol/documents/frames.ts'
import type { Interruption, SyncState } from '../../protocol/documents/sync-state.ts'
import type { Alarm } from '../core/index.ts'
import type { Time } from '../core/internals.ts'
import { LogConnection } from './log-connection.ts'
import { toInterruption } from './sync-errors.ts'
import type { LogSocket, SocketListener } from './sync-types.ts'

interface Options {
  readonly time: Time
  /** Records why a connection has ended, and decides whether and when the next one follows. */
  readonly state: SyncState
  /** Opens the socket to the document's log. */
  connect(listener: SocketListener): LogSocket
  /** Prepares for a new connection, and returns the first frame to send on it. */
  beginAttempt(): Uint8Array
  onFrame(connection: LogConnection, frame: DocumentFrame): void
  /** Called when we close the socket ourselves. */
  onDisconnect(): void
  /** Called when the edge has refused this client for good. */
  onPermanentRefusal(error: WaypostError): void
  /** Called whenever a connection has ended, for whatever reason. */
  onEdgeLost(): void
  /** Called when the document's status may have changed. */
  onChange(): void
  /** Called when a task has failed with an unexpected error. */
  onError(error: unknown): void
}

export class LogConnector {
  readonly tasks = new SerialQueue()
  /** True once a connection, or an attempt to make one, has failed. */
  hasFailed = false
  readonly #options: Options
  /** After a network failure the socket reconnects by itself, each time with a new connection. */
  #socket: LogSocket | undefined
  #connection: LogConnection | undefined
  #reconnectAlarm: Alarm | undefined
  #isClosed = false

  constructor(options: Options) {
    this.#options = options
  }

  /** The newest connection, which may have closed since. */
  get latest(): LogConnection | undefined {
    return this.#connection
  }

  /** Why the socket is not connected, if that is known. */
  get socketError(): unknown {
    return this.#socket?.cause
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  connect(): void {
    this.#socket = this.#options.connect({
      beginAttempt: () => {
        this.#connection = new LogConnection((frame, responseBytes) =>
          this.#socket?.send(frame, responseBytes),
        )

        return this.#options.beginAttempt()
      },
      onFrame: (frame) => {
        if (this.#connection?.isOpen) {
          this.#options.onFrame(this.#connection, frame)
        }
      },
      onLost: (refusal) => {
        this.hasFailed = true

        if (refusal) {
          this.#interrupt({ problem: 'refused', refusal })
        } else {
          this.#handleConnectionLoss() // The socket reconnects by itself.
        }
      },
    })
  }

  /** Replaces the connection at once. The new one presents the latest token. */
  reconnect(): void {
    this.#interrupt({ waitMs: 0 })
  }

  close(): void {
    this.#isClosed = true
    this.#disconnect()
  }

  /**
   * Queues a task, which is skipped if its connection closes in the meantime. This never rejects,
   * because the task's error goes to `handleFailure`.
   */
  enqueue(connection: LogConnection, task: () => Promise<unknown>): Promise<void> {
    return this.tasks.run(async () => {
      try {
        if (connection.isOpen) {
          await task()
        }
      } catch (error) {
        this.handleFailure(connection, error)
      }

      this.#options.onChange()
    })
  }

  /** Ends the connection on which some work has failed. */
  handleFailure(connection: LogConnection, error: unknown): void {
    const interruption = toInterruption(error)
    if (interruption.problem === 'internal') {
      this.#options.onError(error)
    }

    // Other failures end with their connection, but a refusal applies to the next one too.
    if (connection.isOpen || interruption.refusal !== undefined) {
      this.#interrupt(interruption)
    }
  }

  /** Disconnects, and connects again later unless the problem is permanent. */
  #interrupt(interruption: Interruption): void {
    const { state, time } = this.#options
    const next = state.recordInterruption(interruption)
    this.#disconnect()

    if (interruption.refusal?.isPermanent) {
      this.#options.onPermanentRefusal(interruption.refusal.error)
    }

    if (next.kind === 'reconnect' && !this.#isClosed) {
      this.#reconnectAlarm = time.setAlarm(time.nowMs() + next.waitMs, () => this.connect())
    }
  }

  #disconnect(): void {
    this.#reconnectAlarm?.cancel()
    this.#options.onDisconnect()
    this.#socket?.close()
    this.#socket = undefined
    this.#handleConnectionLoss()
  }

  #handleConnectionLoss(): void {
    this.#options.state.markUnsynced()
    this.#connection?.close()
    this.#options.onEdgeLost()
    this.#options.onChange()
  }
}
