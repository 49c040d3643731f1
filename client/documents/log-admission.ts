// Gets this client into a document at the edge. It builds the `read` frame, which presents an
// access key, and makes the requests that turn an invitation, a replaced identity or a room's token
// into a membership. protocol/documents/admission.ts decides which of them is next.
//
// The *roster* is the document's signed list of members, and its *version* is its number of
// entries. A *group* is the one member that all users with the same role in a room share. A
// *former identity* is one that this user has replaced.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { Admission } from '../../protocol/documents/admission.ts'
import type { LogEntry } from '../../protocol/documents/entry.ts'
import {
  DENIALS,
  type Denial,
  type DocumentFrame,
  readFrame,
} from '../../protocol/documents/frames.ts'
import {
  type Interruption,
  PROBLEM_BY_RESULT,
  type SyncState,
} from '../../protocol/documents/sync-state.ts'
import type { GroupAccess } from './access-types.ts'
import { type LogConnection, SyncFailure } from './log-connection.ts'
import { problemError } from './problems.ts'
import type { RosterWriter } from './roster-writer.ts'
import { deniedKeyRefusal, replacedRefusal } from './sync-errors.ts'
import type { LogSyncOptions } from './sync-types.ts'

interface Options
  extends Pick<LogSyncOptions, 'membership' | 'device' | 'onEdgeLost' | 'onChange'> {
  readonly state: SyncState
  readonly rosterWriter: RosterWriter
  /** Ends the connection. */
  interrupt(interruption: Interruption): void
}

export class LogAdmission {
  readonly #machine = new Admission()
  readonly #options: Options

  constructor(options: Options) {
    this.#options = options
  }

  get usesInvitation(): boolean {
    return this.#machine.usesInvitation
  }

  startConnection(): void {
    this.#machine.startConnection()
  }

  recordAdmission(): void {
    this.#machine.recordAdmission()
  }

  /** Builds the frame that requests the roster from this version on, and the edits that we lack. */
  buildReadFrame(version = this.#options.membership.roster.version): Uint8Array {
    const { membership, device } = this.#options
    const { accessKey } = this.#machine.chooseKey(membership)

    return readFrame({ ...device.position, accessKey, version, base: device.base })
  }

  /** Handles the edge's `denied` frame, by trying the next key if there is one. */
  async handleDenial(connection: LogConnection, frame: DocumentFrame): Promise<void> {
    const { membership, state, rosterWriter, interrupt } = this.#options
    const edgeVersion = frame.number
    const denial = DENIALS[frame.payload[0] ?? 0]
    state.markBehind()

    if (membership.group !== undefined) {
      return this.renewGroup(connection, membership.group, { edgeVersion, denial })
    }

    const versions = { edge: edgeVersion, own: membership.roster.version }
    const next = this.#machine.handleDenial(denial, versions, membership)

    switch (next) {
      case 'removed':
      case 'refused':
        throw new SyncFailure(next)
      case 'replaced':
        // The user is still a member, under a newer identity than ours. Unlike `removed`, this
        // leaves the document in the user's list.
        return interrupt({ problem: 'refused', refusal: replacedRefusal() })
      case 'upload-roster':
        // The edge cannot know our key yet, because the document is new or the edge has lost data.
        await rosterWriter.upload(connection, edgeVersion)
        break
      case 'discard-invitation':
        membership.discardInvitation()
        break
      case 'try-next-key':
        break
    }

    connection.send(this.buildReadFrame())
  }

  /** Uses the invitation with which we have read the roster, and then reads as a member. */
  async join(connection: LogConnection, edgeVersion: number): Promise<void> {
    const { membership, rosterWriter } = this.#options
    await rosterWriter.upload(connection, edgeVersion)

    const entry = await membership.changes.join()
    const result = entry && (await connection.append(entry))

    const next = this.#machine.handleJoinResult(result)
    if (next === 'quota') {
      throw new SyncFailure('quota')
    }

    if (next === 'discard-invitation') {
      membership.discardInvitation()
    }

    connection.send(this.buildReadFrame())
  }

  /**
   * Appends the entry that moves a former identity's membership to this one. It always throws to
   * end the connection, because the edge admitted that connection with the former identity's key.
   */
  async takeOver(connection: LogConnection, edgeVersion: number, entry: LogEntry): Promise<never> {
    await this.#options.rosterWriter.upload(connection, edgeVersion)

    const result = await connection.append(entry)
    if (result === 'not-allowed') {
      throw new SyncFailure('refused')
    }

    throw new SyncFailure(result && PROBLEM_BY_RESULT[result])
  }

  /**
   * Handles a deleted document. If a former identity of this user is a member, we still take its
   * place, so that the new identity can undelete the document later. Then we undelete it if that
   * was requested, and otherwise stop syncing.
   */
  async handleDeletion(connection: LogConnection, edgeVersion: number): Promise<void> {
    const { membership, interrupt } = this.#options

    // Taking over needs the *envelope* that holds the document's keys, which may not have arrived.
    const takeOverEntry = membership.lacksEnvelope ? undefined : await membership.changes.takeOver()
    if (takeOverEntry !== undefined) {
      return this.takeOver(connection, edgeVersion, takeOverEntry)
    }

    const undeletion = await membership.changes.undelete()
    const result = undeletion && (await connection.append(undeletion))
    if (result === 'ok' || result === 'stale') {
      return connection.send(this.buildReadFrame())
    }

    if (result === 'quota') {
      throw new SyncFailure(result)
    }

    const refusal = { error: problemError('deleted'), isPermanent: true }
    interrupt({ problem: 'deleted', refusal })
  }

  /**
   * Called when our key for a room's document is denied or outdated. Fetches the current key from
   * the application's server, and continues reading on the same socket.
   */
  async renewGroup(
    connection: LogConnection,
    group: GroupAccess,
    { edgeVersion, denial }: { edgeVersion: number; denial?: Denial | undefined },
  ): Promise<void> {
    const { membership, state, rosterWriter, interrupt } = this.#options
    state.markUnsynced()
    this.#options.onEdgeLost()
    this.#options.onChange()

    const versions = { edge: edgeVersion, own: membership.roster.version }
    const next = this.#machine.handleOutdatedRoomKey(versions, {
      isWriter: membership.isWriter,
      denial,
    })
    if (next === 'upload-roster') {
      await rosterWriter.upload(connection, edgeVersion)
      return connection.send(this.buildReadFrame())
    }

    const deniedId = membership.self.id

    try {
      await membership.renewGroup(group)
    } catch (error) {
      if (!(error instanceof WaypostError)) {
        throw error
      }

      connection.throwIfClosed()
      const { isPermanent, waitMs } = this.#machine.handleRoomKeyFailure(error)
      return interrupt({ problem: 'refused', refusal: { error, isPermanent }, waitMs })
    }

    connection.throwIfClosed()

    const isNew = !equalBytes(membership.self.id, deniedId)
    if (this.#machine.handleRoomKey({ isNew }) === 'pause') {
      return interrupt({ problem: 'refused', refusal: deniedKeyRefusal() })
    }

    connection.send(this.buildReadFrame())
  }
}
