// Manages the keys that a link needs only after its handshake: keys for additional paths, and key
// updates for long-lived links. handshake-tasks.ts creates a `LaterKeys` for a session when either
// is first needed.
//
// A *session* is the set of keys from one handshake, and a *path* is one route to the peer. A
// *join* extends a session to another path without a new handshake. A *record* is an encrypted
// message.

import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { PathJoiner } from '../../../protocol/core/session/handshake/path-joiner.ts'
import type { Session } from '../../../protocol/core/session/handshake/session.ts'
import type { TaskResult } from '../../../protocol/core/session/key-exchange/types.ts'
import { KeyUpdater } from '../../../protocol/core/session/records/key-update.ts'
import type { RecordLayer } from '../../../protocol/core/session/records/record-layer.ts'
import type { Time } from '../base/clock.ts'
import { type Path, selectChannel } from '../base/path.ts'

/** A decrypted record that belongs to a key update. */
export interface RekeyRecord {
  readonly type: Parameters<KeyUpdater['receive']>[0]
  readonly body: Uint8Array
}

/**
 * A path, and the session whose keys it uses. secure-link.ts replaces `attached` when that changes,
 * and clears it while the path has no keys.
 */
interface AttachedPath {
  readonly path: Path
  readonly attached: { session: { layer: RecordLayer }; pathNumber: number } | undefined
}

/** Handles the messages of a handshake, or of adding a path to a session. */
export interface Task {
  /** Does not reject if the bytes are invalid, but reports that in the result. */
  receive(bytes: Uint8Array): Promise<TaskResult>
  close?(): void
}

export class LaterKeys {
  readonly #updater: KeyUpdater
  readonly #joiner: PathJoiner
  readonly #role: Session['role']

  /** Takes ownership of the session's secrets, except for the record keys. */
  constructor(suite: Suite, layer: RecordLayer, session: Session, sinceMs: number) {
    this.#updater = new KeyUpdater(suite, layer, session, sinceMs)
    this.#joiner = new PathJoiner(suite, session)
    this.#role = session.role
  }

  /**
   * Extends the session to another path, and sends the first message with `send`. Resolves to
   * undefined if the session has used up its path numbers.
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
        return answer.kind === 'drop'
          ? answer
          : { kind: 'joined', pathNumber: answer.path, reply: undefined }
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

  /**
   * Answers a record of a key update, or offers an update if one is due. What it sends stays in
   * order with the link's data records. Resolves to the reason if it drops the record.
   */
  async rekey(
    state: AttachedPath,
    layer: RecordLayer,
    record: RekeyRecord | undefined,
    { nowMs }: Time,
  ) {
    const answer = record
      ? await this.#updater.receive(record.type, record.body, nowMs())
      : await this.#updater.offerIfDue(nowMs())
    const { attached, path } = state

    if (answer.kind === 'drop') {
      return answer.reason
    }

    // The path may have lost its keys, or moved to another session, while we waited.
    if (answer.kind !== 'send' || attached?.session.layer !== layer) {
      return undefined
    }

    const channel = selectChannel(path, attached.pathNumber, 'control')

    // Encrypting fails only if the session has ended, and then the record is no longer needed.
    const sealed = await layer
      .seal(channel, answer.type, answer.body, nowMs())
      .catch(() => undefined)

    // Encrypting was another wait, so we check again.
    const hasSameKeys = state.attached === attached
    if (sealed !== undefined && hasSameKeys) {
      path.send('control', sealed)
    }

    return undefined
  }

  close(): void {
    this.#updater.close()
    this.#joiner.close()
  }
}
