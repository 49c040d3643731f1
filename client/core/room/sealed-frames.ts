// Connects the room's shared key to the room's connection. Everything that we send to the whole
// room through the edge is *sealed* (encrypted and signed) here, and everything that arrives that
// way is *opened* here. Such frames take three paths: reliable messages go into the log that the
// edge keeps, unreliable ones are broadcast, and presence is stored in the roster, the edge's list
// of members.

import { encodeCbor } from '../../../protocol/core/base/cbor.ts'
import type { LogEntry, Resumption } from '../../../protocol/core/room/client/log-reader.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type {
  FrameContent,
  FrameKind,
  FrameLabel,
  OpenResult,
} from '../../../protocol/core/room/key/types.ts'
import type { ActiveRoom } from './active-room.ts'
import type { ClientServices } from './client-services.ts'
import { DeferredKeySession } from './deferred-key-session.ts'
import type { RoomConnection } from './room-connection.ts'

export interface FramesClient extends ClientServices {
  /**
   * The counter that numbers this client's presence updates and unreliable frames. It is not reset
   * when we join a room again, because members may still remember a number from our earlier visit.
   */
  updateCounter: number
}

export interface FramesListener {
  /** The members that may hold the room key. */
  readonly holders: WeakSet<KnownMember>
  onOpened(sender: KnownMember, frame: FrameContent): void
  /**
   * A frame of the log has a valid signature, but we have no key for it. `isForUs` is false if it
   * was sealed before its sender saw us join.
   */
  onUnreadable(sender: KnownMember, label: FrameLabel, isForUs: boolean): void
  /** The log has the frame that was passed to `append` with this id. */
  onAppended(id: number): void
  /** We may have missed messages, and do not know from whom. */
  onGap(): void
  /** Our presence must be sealed again, with a newer key. */
  resealPresence(): void
}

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
  readonly #client: FramesClient
  readonly #listener: FramesListener
  /** The senders whose frames from the log are being opened. */
  readonly #opening = new Map<string, OpeningFrames>()
  /**
   * We send each append to the log with a token, which the edge returns in its confirmation. This
   * maps each unconfirmed token to the id that the caller of `append` has chosen.
   */
  readonly #appends = new Map<number, number>()
  #lastToken = 0
  /** The token of our newest epoch record, the entry of the log that announces a new key. */
  #recordToken: number | undefined
  /** How the log on our current socket relates to what we had read before. */
  #resumption: Resumption = { log: 'first', hasGap: false }
  /** Cancels the presence that is waiting to be sealed. */
  #sealingPresence: AbortController | undefined

  constructor(active: ActiveRoom, client: FramesClient, listener: FramesListener) {
    const { connection } = active
    this.#connection = connection
    this.#client = client
    this.#listener = listener
    this.keys = new DeferredKeySession(client, {
      getMembership: () => active.membership,
      append: (frame) => {
        this.#recordToken = this.#append(frame)
      },
      appendNotice: (frame) => this.#append(frame),
      resealPresence: () => listener.resealPresence(),
      logId: () => connection.machine.log.id,
    })
  }

  // ---- members and the log ----------------------------------------------------------------------

  onLogResumed(resumption: Resumption): void {
    this.#resumption = resumption
    if (resumption.log === 'new' || resumption.hasGap) {
      this.#listener.onGap()
    }
  }

  /** Called when we have entered the room, also after a reconnect. */
  onEntered(): void {
    const { self } = this.#connection.machine
    const { log, hasGap } = this.#resumption
    const continuityByLog = { first: 'first', same: 'continued', new: 'restarted' } as const

    this.forgetAppends()

    if (self !== undefined) {
      this.keys.entered(self, hasGap ? 'gap' : continuityByLog[log])
    }
  }

  onLogEntry(entry: LogEntry): void {
    switch (entry.kind) {
      case 'frame':
        return this.#openLogged(entry.member, entry.payload, entry.position)
      case 'appended':
        return this.#confirmAppend(entry.token, entry.position)
      case 'revocation':
        return this.keys.outsiderRevoked()
    }
  }

  // ---- receiving --------------------------------------------------------------------------------

  /** Opens a frame of the log, and counts it for `afterFrames` until that is done. */
  #openLogged(sender: KnownMember, frame: Uint8Array, position: number): void {
    const { connectionId } = sender
    const opening = this.#opening.get(connectionId) ?? {
      count: 0,
      finished: Promise.withResolvers<void>(),
    }
    opening.count += 1
    this.#opening.set(connectionId, opening)

    void this.open('reliable', sender, frame, position).finally(() => {
      opening.count -= 1
      if (opening.count === 0) {
        this.#opening.delete(connectionId)
        opening.finished.resolve()
      }
    })
  }

  /**
   * Opens a frame, and passes it to the listener. `expectedKind` is the kind of frame that belongs
   * on the path by which it came.
   */
  async open(
    expectedKind: FrameKind,
    sender: KnownMember,
    frame: Uint8Array,
    position?: number,
  ): Promise<void> {
    const result: OpenResult = await this.keys.open(sender, frame, position)
    if (result.outcome === 'epoch-record') {
      return
    }

    if (result.outcome === 'dropped') {
      this.#client.dropped(result.reason)

      // We had no memory for a message. Report the loss now, because there may be no later frame
      // whose number would reveal it.
      if (expectedKind === 'reliable' && result.reason === 'too-much-held') {
        this.#listener.onGap()
      }

      return
    }

    if (result.kind !== expectedKind) {
      return this.#client.dropped('malformed')
    }

    if (result.outcome === 'opened') {
      return this.#listener.onOpened(sender, result)
    }

    // The remaining outcomes mean that the frame is authentic, but that we did not get its key.
    if (expectedKind === 'reliable') {
      const isForUs = result.outcome === 'key-unavailable'
      return this.#listener.onUnreadable(sender, result, isForUs)
    }

    // We could not get the key of a member's presence, perhaps because the member was unreachable
    // for the whole attempt. So we try again, for as long as this is still its latest presence and
    // it is still in the room.
    const isCurrentPresence = expectedKind === 'presence' && sender.metadata === frame
    if (isCurrentPresence && this.#listener.holders.has(sender)) {
      void this.open(expectedKind, sender, frame)
    }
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

  /** Appends a frame to the log. `onAppended` gets the `id` when the edge confirms it. */
  append(id: number, frame: Uint8Array): void {
    this.#appends.set(this.#append(frame), id)
  }

  /**
   * Forgets the appends that the edge has not confirmed. This is called when they may have been
   * lost, and their sender is about to append them again.
   */
  forgetAppends(): void {
    this.#appends.clear()
  }

  #append(payload: Uint8Array): number {
    const token = ++this.#lastToken
    this.#connection.dispatch({ kind: 'append', token, payload })
    return token
  }

  /**
   * The edge has appended one of our frames: a message, an epoch record, or a notice that nobody
   * waits for.
   */
  #confirmAppend(token: number, position: number): void {
    const id = this.#appends.get(token)
    this.#appends.delete(token)

    if (id !== undefined) {
      this.#listener.onAppended(id)
    } else if (token === this.#recordToken) {
      this.keys.recordAppended(position)
    }
  }

  /**
   * Replaces our presence in the roster. An earlier one that still waits for the key is dropped.
   */
  async publishPresence(version: number, presence: object): Promise<void> {
    this.#sealingPresence?.abort()
    const sealing = new AbortController()
    this.#sealingPresence = sealing

    const plaintext = encodeCbor([presence], 'presence')
    const content = { kind: 'presence', stream: 0, counter: version, plaintext } as const
    const metadata = await this.keys.seal(content, { signal: sealing.signal })
    if (metadata !== undefined) {
      this.#connection.dispatch({ kind: 'setMetadata', metadata })
    }
  }

  async sendUnreliable(plaintext: Uint8Array): Promise<void> {
    const counter = ++this.#client.updateCounter
    const payload = await this.keys.seal({ kind: 'unreliable', stream: 0, counter, plaintext })

    if (payload === undefined) {
      this.#client.dropped('no-key')
    } else {
      this.#connection.dispatch({ kind: 'broadcast', payload })
    }
  }
}
