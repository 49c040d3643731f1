// Verifies and decrypts the frames that a room receives, and bounds how many can wait for that.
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
  type FrameCipher,
  readEpochRecord,
} from '../../../protocol/core/room/key/crypto/frame-cipher.ts'
import type { FrameKey } from '../../../protocol/core/room/key/crypto/schedule.ts'
import { type Frame, readFrame } from '../../../protocol/core/room/key/frames.ts'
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

/** What a waiting frame costs besides its bytes. */
const FRAME_OVERHEAD_BYTES = 1_024

interface Sender {
  /** The name by which the key machine knows the member. */
  readonly hash: string
  readonly peerId: string
  /** Undefined if the member's credentials do not belong to its id. */
  readonly verifier: Promise<CompactVerifier | undefined>
  /** Opens the sender's reliable frames in their order of arrival. */
  readonly reliableQueue: SerialQueue
  isOpeningPresence: boolean
  /** The newest presence frame that arrived while another was being opened. */
  nextPresence?: { readonly frame: Frame; resolve(result: PendingResult): void } | undefined
}

type PendingResult = OpenResult | Promise<OpenResult>

const dropped = (reason: DropReason): OpenResult => ({ outcome: 'dropped', reason })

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

  /** `at` is the frame's position in the room's log, if it came from there. */
  async open(
    member: KeyMember,
    hash: string,
    bytes: Uint8Array,
    at: LogPosition | undefined,
  ): Promise<OpenResult> {
    // The bytes may be a view of a much larger message, which must not be kept alive.
    const frame = readFrame(bytes.slice())
    if (frame === undefined) {
      return dropped('malformed')
    }

    const sender = this.#getSender(member, hash)
    switch (frame.header.kind) {
      case 'reliable':
        return this.#openWithinLimit(sender, bytes.length, () => this.#openReliable(sender, frame))
      case 'presence':
        return this.#openPresence(sender, frame)
      case 'unreliable':
        return this.#openUnreliable(sender, frame)
      case 'epoch':
        // An epoch record is valid only as an entry of the log.
        return at === undefined
          ? dropped('unexpected')
          : this.#openWithinLimit(sender, bytes.length, () => this.#openRecord(sender, frame, at))
    }
  }

  /** Reports our own epoch record to the machine, after the earlier records of others. */
  addOwnRecord(at: LogPosition): void {
    void this.#epochRecordQueue.run(() => this.#dispatch({ kind: 'ownRecord', at }))
  }

  /** Receives the machine's answer to the request that `#decrypt` made with this token. */
  setKey(token: number, key: FrameKey | KeyFailure): void {
    const callback = this.#keyWaiters.get(token)
    this.#keyWaiters.delete(token)
    callback?.(key)
  }

  close(): void {
    this.#isClosed = true
    for (const token of this.#keyWaiters.keys()) {
      this.setKey(token, 'key-unavailable')
    }
  }

  #getSender(member: KeyMember, hash: string): Sender {
    const sender = this.#senders.get(member) ?? {
      hash,
      peerId: member.id,
      verifier: compactVerifier(this.#suite, member.peer, readPreimage(member.credentials)),
      reliableQueue: new SerialQueue(),
      isOpeningPresence: false,
    }

    this.#senders.set(member, sender)
    return sender
  }

  /**
   * Counts the frame against the memory limits while `open` runs, or drops it if it does not fit.
   */
  async #openWithinLimit(
    sender: Sender,
    length: number,
    open: () => PendingResult,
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
      return await open()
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

  #openReliable(sender: Sender, frame: Frame): Promise<OpenResult> {
    const arrivedAtMs = nowMs()

    // Signatures are checked concurrently, and only the decryption waits for earlier frames.
    const verifying = this.#verify(sender, frame)

    return sender.reliableQueue.run(async () => {
      const isSigned = await verifying
      return isSigned ? this.#decrypt(sender, frame, 'reliable', arrivedAtMs) : dropped('signature')
    })
  }

  async #openPresence(sender: Sender, frame: Frame): Promise<OpenResult> {
    if (sender.isOpeningPresence) {
      // Presence is a complete state, so this frame replaces an older one that is still waiting.
      // The older one is counted as `passed`, which means overtaken.
      sender.nextPresence?.resolve(dropped('passed'))
      return new Promise((resolve) => {
        sender.nextPresence = { frame, resolve }
      })
    }

    sender.isOpeningPresence = true

    try {
      const isSigned = await this.#verify(sender, frame)
      return isSigned ? await this.#decrypt(sender, frame, 'presence') : dropped('signature')
    } finally {
      const next = sender.nextPresence
      sender.nextPresence = undefined
      sender.isOpeningPresence = false
      next?.resolve(this.#openPresence(sender, next.frame))
    }
  }

  async #openUnreliable(sender: Sender, frame: Frame): Promise<OpenResult> {
    if (this.#unreliableCount >= UNRELIABLE_FRAMES_MAX) {
      return dropped('overloaded')
    }

    this.#unreliableCount += 1
    const isSigned = await this.#verify(sender, frame).finally(() => {
      this.#unreliableCount -= 1
    })

    return isSigned ? this.#decrypt(sender, frame, 'unreliable') : dropped('signature')
  }

  #openRecord(sender: Sender, frame: Frame, at: LogPosition): Promise<OpenResult> {
    const verifying = this.#verify(sender, frame)

    return this.#epochRecordQueue.run(async () => {
      const isSigned = await verifying
      if (!isSigned) {
        return dropped('signature')
      }

      this.#dispatch({ kind: 'record', sender: sender.hash, record: readEpochRecord(frame), at })
      return { outcome: 'epoch-record' }
    })
  }

  async #verify(sender: Sender, frame: Frame): Promise<boolean> {
    const verifier = await sender.verifier
    return verifier !== undefined && this.#cipher.verify(sender.hash, verifier, frame)
  }

  /** Asks the key machine for the frame's key, which may have to be fetched, and decrypts it. */
  #decrypt(sender: Sender, frame: Frame, kind: FrameKind, arrivedAtMs = nowMs()): PendingResult {
    if (this.#isClosed) {
      return dropped('closed')
    }

    const { keyId, stream, counter, seen } = frame.header
    const label = { kind, stream, counter, seen }
    const decryptWith = async (key: FrameKey | KeyFailure): Promise<OpenResult> => {
      // Instead of a key, the machine may pass a string that says why it has none.
      if (typeof key === 'string') {
        return this.#isClosed ? dropped('closed') : { outcome: key, ...label }
      }

      const plaintext = await this.#cipher.decrypt(sender.hash, key, frame)
      return plaintext ? { outcome: 'opened', ...label, plaintext } : dropped('unopened')
    }

    return new Promise((resolve) => {
      const token = ++this.#lastToken
      this.#keyWaiters.set(token, (key) => resolve(decryptWith(key)))

      const lookup = { token, sender: sender.hash, frameKind: kind, keyId, seen, arrivedAtMs }
      this.#dispatch({ kind: 'open', ...lookup })
    })
  }
}
