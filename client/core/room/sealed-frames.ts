// Connects the room's shared key to the room's connection. Whatever goes to the whole room through
// the edge travels in a frame that is *sealed* (encrypted and signed) with that key, and that each
// receiver *opens*. Frames take three paths:
//
// - A reliable message goes into the log that the edge keeps. Its sender seals it through `keys`.
// - An unreliable message is broadcast.
// - Presence is stored as the member's `metadata` in the edge's list of members.

import { encodeCbor } from '../../../protocol/core/base/cbor.ts'
import type { LogEntry, Resumption } from '../../../protocol/core/room/client/log-reader.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type {
  Continuity,
  FrameContent,
  FrameKind,
  FrameLabel,
  KeyFailure,
  OpenResult,
} from '../../../protocol/core/room/key/types.ts'
import type { ActiveRoom } from './active-room.ts'
import type { ClientServices, UpdateCounter } from './client-services.ts'
import { DeferredKeySession } from './deferred-key-session.ts'
import type { RoomConnection } from './room-connection.ts'

/** Only reliable frames have a priority. The other kinds put this in its place. */
const NO_PRIORITY = 0

/** What this class asks of its room (room-view.ts), and reports to it. */
export interface FramesRoom {
  /** True while the member is in the room, and shares its key with us. */
  isKeyHolder(member: KnownMember): boolean
  onOpened(sender: KnownMember, frame: FrameContent): void
  /**
   * A frame of the log has a valid signature, but we have no key for it. `isForUs` is false if it
   * was sealed before its sender saw us join.
   */
  onUnreadable(sender: KnownMember, label: FrameLabel, isForUs: boolean): void
  /** The log has the frame that was passed to `appendMessage` with this id. */
  onAppended(attemptId: number): void
  /** We may have missed messages, and do not know from whom. */
  onGap(): void
  /** Our presence must be sealed again, with a newer key. */
  resealPresence(): void
}

/** The result for an authentic frame whose key we did not get. */
type Unreadable = Extract<OpenResult, { outcome: KeyFailure }>

interface OpeningFrames {
  /**
   * How many frames are being opened. We count them instead of chaining their promises, because one
   * stuck frame would keep the whole chain behind it in memory.
   */
  count: number
  readonly finished: PromiseWithResolvers<void>
}

export class SealedFrames {
  readonly keys: DeferredKeySession
  readonly #connection: RoomConnection
  readonly #client: ClientServices & UpdateCounter
  readonly #room: FramesRoom
  /** The frames from the log that are being opened, by their sender's connection id. */
  readonly #opening = new Map<string, OpeningFrames>()
  /**
   * An *attempt* is one call of `appendMessage`, and has an id that the caller has chosen. The edge
   * confirms it by our own *token*, which also numbers the frames that `keys` appends. This maps
   * the token of each unconfirmed attempt to its id.
   */
  readonly #attemptsByToken = new Map<number, number>()
  /** What to call when the edge confirms an *epoch record*, with which we announce a new key. */
  readonly #recordCallbacksByToken = new Map<number, (position: number) => void>()
  #lastToken = 0
  /** How the log continues on our current socket. The edge says so just before we enter. */
  #continuity: Continuity = 'first'
  /** Cancels the presence that is waiting to be sealed. */
  #sealingPresence: AbortController | undefined

  constructor(activeRoom: ActiveRoom, client: ClientServices & UpdateCounter, room: FramesRoom) {
    const { connection } = activeRoom
    this.#connection = connection
    this.#client = client
    this.#room = room
    this.keys = new DeferredKeySession(client, {
      getMembership: () => activeRoom.membership,
      appendEpochRecord: (frame, onAppended) => {
        this.#recordCallbacksByToken.set(this.#sendToLog(frame), onAppended)
      },
      appendLossReport: (frame) => this.#sendToLog(frame),
      resealPresence: () => room.resealPresence(),
      logId: () => connection.machine.log.id,
    })
  }

  // ---- members and the log ----------------------------------------------------------------------

  onLogResumed(resumption: Resumption): void {
    this.#continuity = toContinuity(resumption)
    if (resumption.log === 'new' || resumption.hasGap) {
      this.#room.onGap()
    }
  }

  /** Called when we have entered the room, also after a reconnect. */
  onSelfEntered(): void {
    // The edge has repeated any confirmations that we missed, so no more will come.
    this.forgetAttempts()
    this.#recordCallbacksByToken.clear()

    const { self } = this.#connection.machine
    if (self !== undefined) {
      this.keys.onSelfEntered(self, this.#continuity)
    }
  }

  onLogEntry(entry: LogEntry): void {
    switch (entry.kind) {
      case 'frame':
        return this.#receiveLogged(entry.member, entry.payload, entry.position)
      case 'appended':
        return this.#confirmAppend(entry.token, entry.position)
      case 'revocation':
        return this.keys.onNonMemberRevoked()
    }
  }

  // ---- receiving --------------------------------------------------------------------------------

  /** Opens a frame of the log, and counts it for `afterFrames` until that is done. */
  #receiveLogged(sender: KnownMember, frame: Uint8Array, position: number): void {
    const { connectionId } = sender
    const opening = this.#opening.get(connectionId) ?? {
      count: 0,
      finished: Promise.withResolvers<void>(),
    }
    opening.count += 1
    this.#opening.set(connectionId, opening)

    void this.#openLogged(sender, frame, position).finally(() => {
      opening.count -= 1
      if (opening.count === 0) {
        this.#opening.delete(connectionId)
        opening.finished.resolve()
      }
    })
  }

  async #openLogged(sender: KnownMember, frame: Uint8Array, position: number): Promise<void> {
    const result = await this.keys.open(sender, frame, position)
    const unreadable = this.#deliverUnlessUnreadable('reliable', sender, result)
    if (unreadable !== undefined) {
      this.#room.onUnreadable(sender, unreadable, unreadable.outcome !== 'not-for-us')
    }

    // We had no memory for the message. Report the loss now, because there may be no later frame
    // whose number would reveal it.
    if (result.outcome === 'dropped' && result.reason === 'too-much-held') {
      this.#room.onGap()
    }
  }

  async openBroadcast(sender: KnownMember, frame: Uint8Array): Promise<void> {
    this.#deliverUnlessUnreadable('unreliable', sender, await this.keys.open(sender, frame))
  }

  async openPresence(sender: KnownMember): Promise<void> {
    const frame = sender.metadata
    const unreadable = this.#deliverUnlessUnreadable(
      'presence',
      sender,
      await this.keys.open(sender, frame),
    )

    // If the frame is unreadable, `keys.open` has already spent time trying to fetch its key. We
    // start another try, unless the member has replaced this presence or no longer shares our key.
    const isLatestPresence = sender.metadata === frame
    if (unreadable !== undefined && isLatestPresence && this.#room.isKeyHolder(sender)) {
      void this.openPresence(sender)
    }
  }

  /**
   * Delivers an opened frame to the room, or counts it as dropped. A frame whose key we lack is
   * returned instead, for the caller to deal with. `expectedKind` is the kind of frame that belongs
   * on the path by which this one came.
   */
  #deliverUnlessUnreadable(
    expectedKind: FrameKind,
    sender: KnownMember,
    result: OpenResult,
  ): Unreadable | undefined {
    if (result.outcome === 'epoch-record') {
      return undefined // It was meant for `keys`, which has read it.
    }

    if (result.outcome === 'dropped') {
      this.#client.dropped(result.reason)
    } else if (result.kind !== expectedKind) {
      this.#client.dropped('malformed')
    } else if (result.outcome === 'opened') {
      this.#room.onOpened(sender, result)
    } else {
      return result
    }

    return undefined
  }

  /**
   * Calls `next` when none of the sender's frames from the log is being opened any more, which may
   * be at once. The room uses this to deliver a member's last messages before it forgets the
   * member.
   */
  afterFrames(connectionId: string, next: () => void): void {
    const opening = this.#opening.get(connectionId)
    if (opening === undefined) {
      next()
    } else {
      void opening.finished.promise.then(next)
    }
  }

  // ---- sending ----------------------------------------------------------------------------------

  /** Appends a sealed message to the log. `onAppended` gets the id when the edge confirms it. */
  appendMessage(attemptId: number, frame: Uint8Array): void {
    const token = this.#sendToLog(frame)
    this.#attemptsByToken.set(token, attemptId)
  }

  /**
   * Forgets the messages that the edge has not confirmed. This is called when they may have been
   * lost, and their sender is about to append them again.
   */
  forgetAttempts(): void {
    this.#attemptsByToken.clear()
  }

  #sendToLog(payload: Uint8Array): number {
    const token = ++this.#lastToken
    this.#connection.dispatch({ kind: 'append', token, payload })
    return token
  }

  /** The token may also be that of a loss report, whose confirmation nobody waits for. */
  #confirmAppend(token: number, position: number): void {
    this.#recordCallbacksByToken.get(token)?.(position)
    this.#recordCallbacksByToken.delete(token)

    const attemptId = this.#attemptsByToken.get(token)
    if (attemptId !== undefined) {
      this.#attemptsByToken.delete(token)
      this.#room.onAppended(attemptId)
    }
  }

  /**
   * Replaces our presence at the edge. An earlier one that still waits for the key is dropped.
   */
  async publishPresence(version: number, presence: object): Promise<void> {
    this.#sealingPresence?.abort()
    const sealing = new AbortController()
    this.#sealingPresence = sealing

    const plaintext = encodeCbor([presence], 'presence')
    const content = {
      kind: 'presence',
      priorityIndex: NO_PRIORITY,
      counter: version,
      plaintext,
    } as const
    const metadata = await this.keys.seal(content, { signal: sealing.signal })
    if (metadata !== undefined) {
      this.#connection.dispatch({ kind: 'setMetadata', metadata })
    }
  }

  async sendUnreliable(plaintext: Uint8Array): Promise<void> {
    const counter = this.#client.nextUpdateNumber()
    const payload = await this.keys.seal({
      kind: 'unreliable',
      priorityIndex: NO_PRIORITY,
      counter,
      plaintext,
    })

    if (payload === undefined) {
      this.#client.dropped('no-key')
    } else {
      this.#connection.dispatch({ kind: 'broadcast', payload })
    }
  }
}

function toContinuity({ log, hasGap }: Resumption): Continuity {
  if (hasGap) {
    return 'gap'
  }

  switch (log) {
    case 'first':
      return 'first'
    case 'same':
      return 'continued'
    case 'new':
      return 'restarted'
  }
}
