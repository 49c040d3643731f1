// Gets this client into a document at the edge:
//
// 1. The client sends a `read` frame, which presents an access key (`beginConnection`).
// 2. If the edge denies that key, the client tries its next one (`handleDenial`). It may have an
//    invitation's key, and those of the *former* identities that its user has replaced.
// 3. The edge sends the *roster*, the signed list of members, whose *version* is its number of
//    entries. If we got in with another key than our own, we now become a member (`ensureKeys`).
//
// Each step either sends another `read` frame, or throws a `SyncFailure` to end the connection.

import { MemberAdmission } from '../../protocol/documents/admission.ts'
import {
  DENIALS,
  type Denial,
  type DocumentFrame,
  encodeReadFrame,
  type LogPage,
} from '../../protocol/documents/frames.ts'
import { RoomKeyAdmission } from '../../protocol/documents/room-key-admission.ts'
import { PROBLEM_BY_RESULT, type SyncState } from '../../protocol/documents/sync-state.ts'
import type { GroupAccess } from './access-types.ts'
import type { LogConnection } from './log-connection.ts'
import type { Membership } from './membership.ts'
import { problemError } from './problems.ts'
import { renewRoomKey } from './room-key-renewal.ts'
import type { RosterWriter } from './roster-writer.ts'
import type { StoredCopy } from './stored-copy.ts'
import { missingKeysRefusal, replacedRefusal } from './sync-errors.ts'
import { SyncFailure } from './sync-failure.ts'

interface Options {
  readonly membership: Membership
  /** This device's copy of the log, which says where we continue to read. */
  readonly storedCopy: StoredCopy
  readonly state: SyncState
  readonly rosterWriter: Pick<RosterWriter, 'upload'>
  /** Called when the edge stops accepting our key, although the socket stays open. */
  onEdgeLost(): void
  /** Called when the document's status may have changed. */
  onChange(): void
}

interface KeyRejection {
  readonly edgeVersion: number
  /** The edge's reason, if it has given one that we know. */
  readonly denial?: Denial | undefined
}

/** A `denied` frame has the edge's roster version as its number, and a reason in its first byte. */
function readRejection(frame: DocumentFrame): KeyRejection {
  const denialCode = frame.payload[0]
  const denial = denialCode === undefined ? 'unknown' : DENIALS[denialCode]
  return { edgeVersion: frame.number, denial }
}

export class LogAdmission {
  /** Remembers which keys we have tried, and decides what follows each answer of the edge. */
  readonly #machine = new MemberAdmission()
  /** Does the same for a room's document, whose key comes from the application's server. */
  readonly #roomKeyMachine = new RoomKeyAdmission()
  readonly #options: Options

  constructor(options: Options) {
    this.#options = options
  }

  /** Starts over with our first key, and returns the new connection's first frame. */
  beginConnection(): Uint8Array {
    this.#machine.startConnection()
    return this.buildReadFrame()
  }

  /** Builds the frame that requests the roster from this version on, and the edits that we lack. */
  buildReadFrame(version = this.#options.membership.roster.version): Uint8Array {
    const { membership, storedCopy } = this.#options
    const { accessKey } = this.#machine.chooseKey(membership)
    const { position, checkpointSeq } = storedCopy

    return encodeReadFrame({ ...position, accessKey, rosterVersion: version, checkpointSeq })
  }

  /** Handles the edge's `denied` frame, by trying the next key if there is one. */
  async handleDenial(connection: LogConnection, frame: DocumentFrame): Promise<void> {
    const { membership, state } = this.#options
    const rejection = readRejection(frame)
    state.markCatchingUp()

    // In a room's document, all users with the same role share one key, the *room key*.
    if (membership.group !== undefined) {
      await this.#recoverRoomKey(connection, membership.group, rejection)
    } else {
      await this.#prepareNextKey(connection, rejection)
    }

    connection.send(this.buildReadFrame())
  }

  /**
   * Call this once the page's roster has been read. It resolves to `ready` if we are a member with
   * the current keys. Otherwise it takes one step towards that, and requests another page.
   */
  async ensureKeys(connection: LogConnection, page: LogPage): Promise<'ready' | 'requested'> {
    const { membership } = this.#options
    const { roster } = membership

    // The roster holds the document's keys in one encrypted envelope for each member, but an entry
    // can travel without its envelopes. If the edge has some that we lack, we read those again.
    if (
      page.rosterVersion === roster.version &&
      page.envelopesCompleteUpTo > roster.envelopesCompleteUpTo
    ) {
      connection.send(this.buildReadFrame(roster.envelopesCompleteUpTo))
      return 'requested'
    }

    if (membership.lacksEnvelope) {
      throw new SyncFailure('refused', { refusal: missingKeysRefusal() })
    }

    if (this.#machine.usesInvitation) {
      await this.#joinByInvitation(connection, page.rosterVersion)
      connection.send(this.buildReadFrame())
      return 'requested'
    }

    // This throws if we got in as a former identity, because we must then connect again.
    await this.#takeOverIfFormerMember(connection, page.rosterVersion)

    if (membership.keys !== undefined) {
      this.#roomKeyMachine.recordAdmission()
      return 'ready'
    }

    // Only a room's users can get newer keys. Anybody else who lacks them has been removed.
    if (membership.group === undefined) {
      throw new SyncFailure('removed')
    }

    await this.#recoverRoomKey(connection, membership.group, { edgeVersion: page.rosterVersion })
    connection.send(this.buildReadFrame())
    return 'requested'
  }

  /** Undeletes a deleted document if the application has asked for that, or else stops syncing. */
  async handleDeletion(connection: LogConnection, edgeVersion: number): Promise<void> {
    const { membership } = this.#options

    // We take a former identity's place even now, so that we can undelete the document later.
    if (!membership.lacksEnvelope) {
      await this.#takeOverIfFormerMember(connection, edgeVersion)
    }

    // There is no entry unless this client wants to undelete the document.
    const undeletionEntry = await membership.changes.undelete()
    const result = undeletionEntry && (await connection.append(undeletionEntry))

    // After `stale`, somebody else has changed the roster, so that is worth reading too.
    if (result === 'ok' || result === 'stale') {
      return connection.send(this.buildReadFrame())
    }

    if (result === 'quota') {
      throw new SyncFailure('quota')
    }

    const refusal = { error: problemError('deleted'), isPermanent: true }
    throw new SyncFailure('deleted', { refusal })
  }

  /** Throws if no key is left. */
  async #prepareNextKey(connection: LogConnection, { edgeVersion, denial }: KeyRejection) {
    const { membership, rosterWriter } = this.#options
    const versions = { edge: edgeVersion, own: membership.roster.version }
    const next = this.#machine.handleDenial(denial, versions, membership)

    switch (next) {
      case 'removed':
      case 'refused':
        throw new SyncFailure(next)
      case 'replaced':
        // The user is still a member, under a newer identity than ours. Unlike `removed`, this
        // leaves the document in the user's list.
        throw new SyncFailure('refused', { refusal: replacedRefusal() })
      case 'upload-roster':
        // The edge cannot know our key yet, because the document is new or the edge has lost data.
        return rosterWriter.upload(connection, edgeVersion)
      case 'discard-invitation':
        return membership.discardInvitation()
      case 'try-next-key':
        return
    }
  }

  async #joinByInvitation(connection: LogConnection, edgeVersion: number): Promise<void> {
    const { membership, rosterWriter } = this.#options
    await rosterWriter.upload(connection, edgeVersion)

    // There is no entry if the roster no longer offers the invitation.
    const joinEntry = await membership.changes.join()
    const result = joinEntry && (await connection.append(joinEntry))

    const next = this.#machine.handleJoinResult(result)
    if (next === 'quota') {
      throw new SyncFailure('quota')
    }

    if (next === 'discard-invitation') {
      membership.discardInvitation()
    }
  }

  /**
   * If a former identity is still a member, this moves its membership to ours. It then always ends
   * the connection by throwing, because that connection was opened with the former identity's key.
   */
  async #takeOverIfFormerMember(connection: LogConnection, edgeVersion: number): Promise<void> {
    const { membership, rosterWriter } = this.#options
    const takeOverEntry = await membership.changes.takeOver()
    if (takeOverEntry === undefined) {
      return
    }

    await rosterWriter.upload(connection, edgeVersion)

    const result = await connection.append(takeOverEntry)
    if (result === 'not-allowed') {
      throw new SyncFailure('refused')
    }

    const problem = result && PROBLEM_BY_RESULT[result]
    if (problem !== undefined) {
      throw new SyncFailure(problem)
    }

    // The entry is stored, or another attempt may succeed.
    throw SyncFailure.reconnect('our key has changed')
  }

  async #recoverRoomKey(connection: LogConnection, group: GroupAccess, rejection: KeyRejection) {
    const { membership, state, rosterWriter } = this.#options
    const { edgeVersion, denial } = rejection

    // The socket stays open, but without a valid key we are as good as disconnected.
    state.markUnsynced()
    this.#options.onEdgeLost()
    this.#options.onChange()

    const versions = { edge: edgeVersion, own: membership.roster.version }
    const { isWriter } = membership
    const next = this.#roomKeyMachine.handleOutdatedRoomKey(versions, { isWriter, denial })
    if (next === 'upload-roster') {
      await rosterWriter.upload(connection, edgeVersion)
    } else {
      await renewRoomKey(connection, this.#roomKeyMachine, membership, group)
    }
  }
}
