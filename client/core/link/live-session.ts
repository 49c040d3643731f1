// The keys that one handshake has produced, for as long as a link uses them. A session encrypts
// *records*, which are the link's messages, and replaces its keys from time to time. It can also be
// extended to another route to the peer without a new handshake, which is called a *join*.

import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { PathJoiner } from '../../../protocol/core/session/handshake/path-joiner.ts'
import type { Session } from '../../../protocol/core/session/handshake/session.ts'
import type { TaskResult } from '../../../protocol/core/session/key-exchange/types.ts'
import { KeyUpdater } from '../../../protocol/core/session/records/key-update.ts'
import { RecordLayer } from '../../../protocol/core/session/records/record-layer.ts'
import type { Path } from '../base/path.ts'

/** One side of a handshake or of a join, which handles the peer's messages. */
export interface Task {
  /** Does not reject if the bytes are invalid, but reports that in the result. */
  receive(bytes: Uint8Array): Promise<TaskResult>
  close?(): void
}

export class LiveSession {
  readonly id: number
  readonly records: RecordLayer
  readonly updater: KeyUpdater
  readonly #joiner: PathJoiner
  readonly #role: Session['role']

  /** Takes ownership of all of the session's secrets. */
  constructor(id: number, suite: Suite, session: Session, nowMs: number) {
    this.id = id
    this.records = new RecordLayer(suite, session)
    this.updater = new KeyUpdater(suite, this.records, session, nowMs)
    this.#joiner = new PathJoiner(suite, session)
    this.#role = session.role
  }

  /**
   * Asks the peer to extend the session to another path, and passes that request to `send`.
   * Resolves to undefined if the session has used up its path numbers.
   */
  async join(path: Path, send: (message: Uint8Array) => void): Promise<Task | undefined> {
    const join = await this.#joiner.start(path.binding(this.#role))
    if (join === undefined) {
      return undefined
    }

    send(join.message)

    return {
      receive: async (bytes) => {
        const answer = await join.receive(bytes)
        if (answer.kind === 'drop') {
          return answer
        }

        return { kind: 'joined', pathNumber: answer.path, reply: undefined }
      },
    }
  }

  /** Answers the peer's request to extend the session to another path. */
  accept(path: Path): Task {
    return {
      receive: async (bytes) => {
        const answer = await this.#joiner.receive(bytes, path.binding(this.#role))
        if (answer.kind === 'drop') {
          return answer
        }

        // The peer has repeated its request, so our answer may have been lost.
        if (answer.again) {
          return { kind: 'repeat', bytes: answer.accept }
        }

        return { kind: 'joined', pathNumber: answer.path, reply: answer.accept }
      },
    }
  }

  /** Erases all keys. */
  close(): void {
    this.records.close()
    this.updater.close()
    this.#joiner.close()
  }
}
