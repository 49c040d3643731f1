// Sends and receives a document's *live* frames, which the edge relays between the connected
// clients without storing them: edits, presence, and the news that a client has joined or left.
// The edge numbers each socket with an *address*.
//
// Losing a live frame loses no edit, because every edit is also appended to the document's *log*.
//
// replica.ts calls `receive` and `handleEdgeLoss` from one queue, so they never overlap.

import { decode } from '../../protocol/core/base/codec.ts'
import type { AppendSchedule } from '../../protocol/documents/append-schedule.ts'
import { type EpochKeys, presenceUse } from '../../protocol/documents/crypto/keys.ts'
import {
  type DocumentFrame,
  documentFrame,
  parseSender,
  RELAYED_PRESENCE,
} from '../../protocol/documents/frames.ts'
import { LIVE_BYTES_MAX, LIVE_PERIOD_MS } from '../../protocol/documents/limits.ts'
import type { Time } from '../core/internals.ts'
import type { LogSync } from './log-sync.ts'
import type { Membership } from './membership.ts'
import type { PeerSync } from './peer-sync.ts'
import { mergeOldest } from './pending-updates.ts'
import type { OutgoingPresence, PresenceSync } from './presence-sync.ts'
import { SocketSweeper } from './socket-sweeper.ts'
import type { StoredCopy } from './stored-copy.ts'
import { throttle } from './throttle.ts'
import { mergeInHalves } from './updates.ts'

/** We send frames without an address, and the edge fills in ours. */
const NO_ADDRESS = 0

interface Options {
  readonly time: Time
  readonly membership: Membership
  /** This device's copy of the log, with the local edits that are not in the log yet. */
  readonly storedCopy: StoredCopy
  readonly appendSchedule: Pick<AppendSchedule, 'setOtherClientCount'>
  /** Owns the socket. Its `idle` resolves once its queued work, such as reading, has finished. */
  readonly logSync: Pick<LogSync, 'send' | 'mayShareEdits' | 'idle'>
  readonly presenceSync: PresenceSync
  readonly peers: Pick<PeerSync, 'setOffline'>
  random(): number
  onDropped(reason: string): void
  onJoin?(): void
  /** Runs the tasks that encrypt and send, one at a time. */
  enqueueOutgoing(task: () => Promise<void>): void
  applyEdit(update: Uint8Array, sender: { mayBeOwn: boolean }): void
  /** Once this is true, the document's list of peers has been emptied, and must stay so. */
  isClosing(): boolean
  onChange(): void
}

export class LiveFrames {
  readonly #options: Options
  readonly #unsentEdits: Uint8Array[] = []
  readonly #sendEditsSoon: () => void
  /** Periodically asks the edge to *sweep*, which is to look for other clients' dead sockets. */
  readonly #sweeper: SocketSweeper
  #otherClientCount = 0

  constructor(options: Options) {
    this.#options = options
    this.#sendEditsSoon = throttle(options.time, LIVE_PERIOD_MS.edit, () =>
      this.#sendEdits(this.#unsentEdits.splice(0)),
    )
    this.#sweeper = new SocketSweeper({
      ...options,
      countOtherClients: () => this.#otherClientCount,
      requestSweep: () => options.logSync.send(documentFrame('sweep')),
    })
  }

  close(): void {
    this.#sweeper.close()
  }

  // ---- sending ----------------------------------------------------------------------------------

  /** Sends a local edit soon, merged with those that follow it within a short time. */
  sendEdit(update: Uint8Array): void {
    this.#unsentEdits.push(update)
    this.#sendEditsSoon()
  }

  /** Every member may send a presence, so it needs only the key that all of them have. */
  sendPresence({ senderId, encoded }: OutgoingPresence): void {
    this.#send('presence', async (keys) => keys.seal(presenceUse(senderId), encoded))
  }

  #sendEdits(updates: Uint8Array[]): void {
    const { logSync, membership } = this.#options

    this.#send('edit', async (keys) => {
      const update = mergeInHalves(updates)

      // A large edit reaches the others through the log. `mayShareEdits` is false if we may not
      // write, or while a thief could know the current keys.
      if (update.length > LIVE_BYTES_MAX || !logSync.mayShareEdits) {
        return undefined
      }

      // Each edit has a MAC, which proves that it is from a writer. Only writers can check that, so
      // a document with read-only members needs a signature as well.
      const needsSignature = membership.hasReaders
      return keys.sealLive(update, needsSignature)
    })
  }

  /** Sends nothing if we are alone, or if `seal` resolves to undefined. */
  #send(
    kind: 'edit' | 'presence',
    seal: (keys: EpochKeys) => Promise<Uint8Array | undefined>,
  ): void {
    if (this.#otherClientCount === 0) {
      return
    }

    this.#options.enqueueOutgoing(async () => {
      const { keys } = this.#options.membership
      const sealed = keys && (await seal(keys))
      if (sealed !== undefined) {
        this.#options.logSync.send(documentFrame(kind, NO_ADDRESS, sealed))
      }
    })
  }

  // ---- receiving --------------------------------------------------------------------------------

  /** In a `joined` frame, `number` counts the other clients. In the rest, it is an address. */
  async receive({ kind, number, payload }: DocumentFrame): Promise<void> {
    // The application's server never applies a document's content.
    if (this.#options.storedCopy.isServerCopy) {
      return
    }

    switch (kind) {
      case 'self':
        return this.#options.presenceSync.identifySelf(parseSender(payload))
      case 'joined':
        return this.#handleJoin(number)
      case 'left':
        return this.#handleLeave(number)
      case 'edit':
        return this.#receiveEdit(number, payload)
      case 'presence':
        return this.#receivePresence(number, payload)
      default:
        return this.#options.onDropped('malformed')
    }
  }

  async #receiveEdit(address: number, sealed: Uint8Array): Promise<void> {
    const update = await this.#decrypt((keys) => keys.openLive(sealed))
    if (update === undefined) {
      this.#options.onDropped('malformed')
    } else {
      const mayBeOwn = this.#options.presenceSync.mayBeOwnTab(address)
      this.#options.applyEdit(update, { mayBeOwn })
    }
  }

  async #receivePresence(address: number, payload: Uint8Array): Promise<void> {
    const relayed = decode(RELAYED_PRESENCE, payload)

    // If the frame does not name its sender, we use the one that we know for this address.
    const newSender = parseSender(relayed.sender)
    if (newSender !== undefined) {
      this.#options.presenceSync.setSender(address, newSender)
    }

    const sender = this.#options.presenceSync.senderAt(address)
    if (sender === undefined) {
      return this.#options.onDropped('malformed')
    }

    const encoded = await this.#decrypt((keys) => keys.open(presenceUse(sender.id), relayed.sealed))
    if (encoded === undefined) {
      this.#options.onDropped('malformed')
    } else if (!this.#options.isClosing()) {
      this.#options.presenceSync.receive(address, sender, encoded)
    }
  }

  /**
   * Decrypts a live frame with the current keys. The sender may already use newer keys, from a part
   * of the log that we are still reading, so after a failure we wait for that and try again.
   */
  async #decrypt(
    open: (keys: EpochKeys) => Promise<Uint8Array | undefined>,
  ): Promise<Uint8Array | undefined> {
    const { membership, logSync } = this.#options
    const tryCurrentKeys = () => membership.keys && open(membership.keys)

    const plaintext = await tryCurrentKeys()
    if (plaintext !== undefined) {
      return plaintext
    }

    await logSync.idle
    return tryCurrentKeys()
  }

  // ---- who is connected -------------------------------------------------------------------------

  /** The number of other clients that are connected to this document at the edge. */
  get otherClientCount(): number {
    return this.#otherClientCount
  }

  #setOtherClientCount(count: number): void {
    this.#otherClientCount = count
    this.#options.appendSchedule.setOtherClientCount(count)
  }

  #handleLeave(address: number): void {
    this.#setOtherClientCount(Math.max(0, this.#otherClientCount - 1))

    // Removes the presence that we have received from this address.
    this.#options.presenceSync.forgetRoute(address)
  }

  async #handleJoin(otherClientCount: number): Promise<void> {
    // We need the keys to send anything below, and we may still be reading them from the log.
    if (this.#options.membership.keys === undefined) {
      await this.#options.logSync.idle
    }

    this.#setOtherClientCount(otherClientCount)
    this.#options.peers.setOffline(false)

    // All clients get a `joined` frame when one connects, and show their presence to each other.
    this.#options.presenceSync.announce()
    this.#sendUnloggedEdits()
    this.#sweeper.restart()
    this.#options.onJoin?.()
    this.#options.onChange()
  }

  /**
   * A newcomer cannot apply our later live edits without those that are not in the log yet. We send
   * as many of these as fit into one entry of the log, oldest first.
   */
  #sendUnloggedEdits(): void {
    const { pending } = this.#options.storedCopy
    const merged = pending.size > 0 ? mergeOldest(pending.values()) : undefined
    if (merged !== undefined) {
      this.#sendEdits([merged])
    }
  }

  handleEdgeLoss(): void {
    this.#setOtherClientCount(0)
    this.#options.presenceSync.forgetAllSockets()
    this.#options.peers.setOffline(true)
  }
}
