// *Opens* (verifies and decrypts) the frames that a room receives, and bounds how many can wait.
//
// A frame's signature is checked first, so that only its real sender can make us fetch a key. Each
// kind then waits differently. Reliable frames queue up per sender. Of a sender's presence frames,
// only the newest one waits. Unreliable frames never wait for a key.
//
// An *epoch record* is a frame in the room's log that announces a new key. The key machine
// (protocol/core/room/key/machine.ts) finds or fetches the key for each frame.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import {
  type CompactVerifier,
  compactVerifier,
} from '../../../protocol/core/identity/compact-signatures.ts'
import { readPreimage } from '../../../protocol/core/room/key/credentials.ts'
import {
  type EpochRecord,
  type FrameCipher,
  readEpochRecord,
} from '../../../protocol/core/room/key/crypto/frame-cipher.ts'
import type { FrameKey } from '../../../protocol/core/room/key/crypto/schedule.ts'
import { readFrame, type SignedFrame } from '../../../protocol/core/room/key/frames.ts'
import {
  RESERVED_BYTES_PER_PEER,
  UNRELIABLE_FRAMES_MAX,
  WAITING_BYTES_MAX,
  WAITING_BYTES_PER_PEER,
} from '../../../protocol/core/room/key/limits.ts'
import type { RoomKeyInput } from '../../../protocol/core/room/key/machine.ts'
import type {
  FrameKind,
  KeyFailure,
  LogPosition,
  OpenResult,
} from '../../../protocol/core/room/key/types.ts'
import { nowMs } from '../base/clock.ts'
import type { KeyMember } from './key-session-types.ts'
import { LatestOnlyQueue } from './latest-only-queue.ts'

/** What a waiting frame costs besides its bytes. */
const FRAME_OVERHEAD_BYTES = 1_024

interface Sender {
  /** The name by which the key machine knows the member. */
  readonly memberHash: string
  /** Shared by all connections of a peer, which count against one memory limit. */
  readonly peerId: string
  /** Undefined if the member's credentials do not belong to its id. */
  readonly verifier: Promise<CompactVerifier | undefined>
  /** Opens the sender's reliable frames in their order of arrival. */
  readonly reliableQueue: SerialQueue
  /** Presence is a complete state, so a new frame replaces one that is still waiting. */
  readonly presenceQueue: LatestOnlyQueue
}

const dropped = (reason: DropReason): OpenResult => ({ outcome: 'dropped', reason })

const OVERTAKEN = dropped('passed')
const DECRYPTION_FAILED = dropped('unopened')

export class FrameOpener {
  readonly #suite: Suite
  readonly #cipher: FrameCipher
  readonly #dispatch: (input: RoomKeyInput) => void
  readonly #senders = new WeakMap<KeyMember, Sender>()
  /** Keeps the epoch records, including ours, in the order of the log while they are verified. */
  readonly #epochRecordQueue = new SerialQueue()
  /** The callbacks of the frames that wait for a key, by token. */
  readonly #keyWaiters = new Map<number, (key: FrameKey | KeyFailure) => void>()
  /** All connections of a peer share one limit, including those that have left. */
  readonly #waitingBytesByPeer = new Map<string, number>()
  #lastToken = 0
  #waitingBytes = 0
  /** The number of unreliable frames whose signature is being checked. */
  #unreliableCount = 0
  #isClosed = false

  constructor(suite: Suite, cipher: FrameCipher, dispatch: (input: RoomKeyInput) => void) {
    this.#suite = suite
    this.#cipher = cipher
    this.#dispatch = dispatch
  }

  /** `position` is undefined unless the frame came from the room's log. */
  async open(
    member: KeyMember,
    memberHash: string,
    bytes: Uint8Array,
    position: LogPosition | undefined,
  ): Promise<OpenResult> {
    // The bytes may be a view of a much larger message, which must not be kept alive.
    const frame = readFrame(bytes.slice())
    if (frame === undefined) {
      return dropped('malformed')
    }

    const sender = this.#getSender(member, memberHash)
    switch (frame.header.kind) {
      case 'reliable':
        return this.#openWithinLimit(sender, bytes.length, () => this.#openReliable(sender, frame))
      case 'presence':
        return this.#openPresence(sender, frame)
      case 'unreliable':
        return this.#openUnreliable(sender, frame)
      case 'epoch':
        // An epoch record is valid only as an entry of the log.
        return position === undefined
          ? dropped('unexpected')
          : this.#openWithinLimit(sender, bytes.length, () =>
              this.#openRecord(sender, frame, position),
            )
    }
  }

  /** Reports our own epoch record to the machine, after the earlier records of others. */
  addOwnRecord(record: EpochRecord, position: LogPosition): void {
    void this.#epochRecordQueue.run(() => this.#dispatch({ kind: 'ownRecord', record, position }))
  }

  /** Receives the machine's answer to our request for a key. */
  setKey(token: number, key: FrameKey | KeyFailure): void {
    const callback = this.#keyWaiters.get(token)
    this.#keyWaiters.delete(token)
    callback?.(key)
  }

  /** Ends the wait of all frames that have no key yet. */
  dispose(): void {
    this.#isClosed = true
    for (const token of this.#keyWaiters.keys()) {
      this.setKey(token, 'key-unavailable')
    }
  }

  #getSender(member: KeyMember, memberHash: string): Sender {
    const sender = this.#senders.get(member) ?? {
      memberHash,
      peerId: member.id,
      verifier: compactVerifier(this.#suite, member.peer, readPreimage(member.credentials)),
      reliableQueue: new SerialQueue(),
      presenceQueue: new LatestOnlyQueue(),
    }

    this.#senders.set(member, sender)
    return sender
  }

  /**
   * Counts the frame against the memory limits while `work` runs, or drops it if it does not fit.
   */
  async #openWithinLimit(
    sender: Sender,
    length: number,
    work: () => Promise<OpenResult>,
  ): Promise<OpenResult> {
    const cost = length + FRAME_OVERHEAD_BYTES

    // When the room's limit is reached, each peer keeps a small allowance, so that a few senders
    // cannot shut out all others.
    const isRoomFull = this.#waitingBytes + cost > WAITING_BYTES_MAX
    const allowedBytes = isRoomFull ? RESERVED_BYTES_PER_PEER : WAITING_BYTES_PER_PEER
    const peerBytes = this.#waitingBytesByPeer.get(sender.peerId) ?? 0
    if (peerBytes + cost > allowedBytes) {
      return dropped('too-much-held')
    }

    this.#countWaiting(sender, cost)

    try {
      return await work()
    } finally {
      this.#countWaiting(sender, -cost)
    }
  }

  #countWaiting({ peerId }: Sender, change: number): void {
    this.#waitingBytes += change

    const bytes = (this.#waitingBytesByPeer.get(peerId) ?? 0) + change
    if (bytes === 0) {
      this.#waitingBytesByPeer.delete(peerId)
    } else {
      this.#waitingBytesByPeer.set(peerId, bytes)
    }
  }

  #openReliable(sender: Sender, frame: SignedFrame): Promise<OpenResult> {
    const arrivedAtMs = nowMs()

    // Signatures are checked concurrently, and only the decryption waits for earlier frames.
    const verifying = this.#verify(sender, frame)

    return sender.reliableQueue.run(async () => {
      const isSigned = await verifying
      return isSigned ? this.#decrypt(sender, frame, 'reliable', arrivedAtMs) : dropped('signature')
    })
  }

  async #openPresence(sender: Sender, frame: SignedFrame): Promise<OpenResult> {
    const result = await sender.presenceQueue.run(async () => {
      const isSigned = await this.#verify(sender, frame)
      return isSigned ? this.#decrypt(sender, frame, 'presence') : dropped('signature')
    })

    return result ?? OVERTAKEN
  }

  async #openUnreliable(sender: Sender, frame: SignedFrame): Promise<OpenResult> {
    if (this.#unreliableCount >= UNRELIABLE_FRAMES_MAX) {
      return dropped('overloaded')
    }

    this.#unreliableCount += 1
    const isSigned = await this.#verify(sender, frame).finally(() => {
      this.#unreliableCount -= 1
    })

    return isSigned ? this.#decrypt(sender, frame, 'unreliable') : dropped('signature')
  }

  #openRecord(sender: Sender, frame: SignedFrame, position: LogPosition): Promise<OpenResult> {
    const verifying = this.#verify(sender, frame)

    return this.#epochRecordQueue.run(async () => {
      const isSigned = await verifying
      if (!isSigned) {
        return dropped('signature')
      }

      this.#dispatch({
        kind: 'record',
        sender: sender.memberHash,
        record: readEpochRecord(frame),
        position,
      })
      return { outcome: 'epoch-record' }
    })
  }

  async #verify(sender: Sender, frame: SignedFrame): Promise<boolean> {
    const verifier = await sender.verifier
    return verifier !== undefined && this.#cipher.verify(sender.memberHash, verifier, frame)
  }

  /** Asks the key machine for the frame's key, which may have to be fetched, and decrypts it. */
  #decrypt(
    sender: Sender,
    frame: SignedFrame,
    frameKind: FrameKind,
    arrivedAtMs = nowMs(),
  ): Promise<OpenResult> {
    return new Promise((resolve) => {
      if (this.#isClosed) {
        return resolve(dropped('closed'))
      }

      // The machine's next input may erase the key, so the callback must use it before any `await`.
      const token = ++this.#lastToken
      this.#keyWaiters.set(token, (key) =>
        resolve(this.#decryptWith(key, sender, frame, frameKind)),
      )

      // `seen` says how far the sender had read the log, and so whether it knew of our join.
      const { keyId, seen } = frame.header
      const keyRequest = { token, sender: sender.memberHash, frameKind, keyId, seen, arrivedAtMs }
      this.#dispatch({ kind: 'keyToOpen', ...keyRequest })
    })
  }

  async #decryptWith(
    key: FrameKey | KeyFailure,
    sender: Sender,
    frame: SignedFrame,
    kind: FrameKind,
  ): Promise<OpenResult> {
    // The caller puts the sender's frames in order by these fields of the header.
    const { priorityIndex, counter, seen } = frame.header
    const signedFields = { kind, priorityIndex, counter, seen }

    // Instead of a key, the machine may pass a string that says why it has none.
    if (typeof key === 'string') {
      return this.#isClosed ? dropped('closed') : { outcome: key, ...signedFields }
    }

    const plaintext = await this.#cipher.decrypt(sender.memberHash, key, frame)
    return plaintext ? { outcome: 'opened', ...signedFields, plaintext } : DECRYPTION_FAILED
  }
}
