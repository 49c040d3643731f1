// The keys that one handshake has produced, for as long as we use them to encrypt *records*, the
// packets that we send to the peer. The session replaces its keys from time to time.
//
// A *path* is one route to the peer, such as a room or a direct connection. The session begins on
// the path of its handshake, and is extended to others with a short exchange called a *join*. Both
// sides authenticate `path.binding()`, their description of the path, so it must be the same one.

import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { PathJoiner } from '../../../protocol/core/session/handshake/path-joiner.ts'
import type { Role, Session } from '../../../protocol/core/session/handshake/session.ts'
import type { TaskResult } from '../../../protocol/core/session/key-exchange/types.ts'
import { KeyUpdater } from '../../../protocol/core/session/records/key-update.ts'
import { RecordLayer } from '../../../protocol/core/session/records/record-layer.ts'
import type { Path } from '../base/path.ts'

/** Our side of a handshake or of a join, which handles the peer's messages. */
export interface Exchange {
  /** Does not reject if the bytes are invalid, but reports that in the result. */
  receive(bytes: Uint8Array): Promise<TaskResult>
  close?(): void
}

export class LiveSession {
  readonly id: number
  readonly records: RecordLayer
  readonly updater: KeyUpdater
  readonly #joiner: PathJoiner
  readonly #role: Role

  /** Takes ownership of all of the session's secrets. */
  constructor(id: number, suite: Suite, session: Session, nowMs: number) {
    this.id = id
    this.records = new RecordLayer(suite, session)
    this.updater = new KeyUpdater(suite, this.records, session, nowMs)
    this.#joiner = new PathJoiner(suite, session)
    this.#role = session.role
  }

  /**
   * Passes a join request to `send`, and returns the handler for the peer's reply. Resolves to
   * undefined if the session has closed, or has used up its path numbers.
   */
  async requestJoin(
    path: Path,
    send: (request: Uint8Array) => void,
  ): Promise<Exchange | undefined> {
    const pending = await this.#joiner.start(path.binding(this.#role))
    if (pending === undefined) {
      return undefined
    }

    send(pending.message)

    return {
      receive: async (reply) => {
        const result = await pending.receive(reply)
        return result.kind === 'drop' ? result : { kind: 'joined', pathNumber: pending.path }
      },
    }
  }

  /** Returns the handler for the peer's join request on this path. */
  acceptJoin(path: Path): Exchange {
    return {
      receive: async (request) => {
        const result = await this.#joiner.receive(request, path.binding(this.#role))
        if (result.kind === 'drop') {
          return result
        }

        // If the peer has repeated its request, our reply may have been lost.
        const { isRepeat, accept: reply, path: pathNumber } = result
        return isRepeat ? { kind: 'resendReply', reply } : { kind: 'joined', pathNumber, reply }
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
