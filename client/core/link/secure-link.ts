// Encrypts the link to one remote client. `PeerLink` adds the *paths*, which are the routes to that
// client, passes in plaintext *frames*, and gets the peer's frames back. What travels on a path are
// *records*, each with one or more encrypted frames.
//
// The key exchange machine decides when to start a handshake and which path gets keys, and
// `HandshakeTasks` does the cryptography for it. A handshake's keys, a *session*, serve all paths.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import type { PathName } from '../../../protocol/core/base/traffic.ts'
import type { PathChannel } from '../../../protocol/core/link/machine.ts'
import { readHandshakeType } from '../../../protocol/core/session/handshake/layout.ts'
import {
  DECRYPTING_BYTES_MAX,
  DECRYPTING_OVERHEAD_BYTES,
  HELD_RECORDS_BYTES_MAX,
  HELD_RECORDS_MAX,
} from '../../../protocol/core/session/key-exchange/limits.ts'
import { KeyExchangeMachine } from '../../../protocol/core/session/key-exchange/machine.ts'
import type {
  KeyExchangeEffect,
  KeyExchangeInput,
  OpenPathEffect,
  PathEffect,
} from '../../../protocol/core/session/key-exchange/types.ts'
import type { RekeyResult } from '../../../protocol/core/session/records/key-update.ts'
import { concatWithHeadroom } from '../../../protocol/core/session/records/layout.ts'
import type { OpenedRecord } from '../../../protocol/core/session/records/receiver.ts'
import type { RecordLayer } from '../../../protocol/core/session/records/record-layer.ts'
import { trySplitFrames } from '../../../protocol/core/wire/batch.ts'
import { type Alarm, REAL_TIME, type Time } from '../base/clock.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { type Path, toRecordChannel } from '../base/path.ts'
import { type HandshakeOptions, HandshakeTasks } from './handshake-tasks.ts'
import { PathSender } from './path-sender.ts'

export interface SecureLinkOptions extends HandshakeOptions {
  /** True on exactly one side, whose handshake wins if both sides start one at the same time. */
  readonly winsTies: boolean
  /** Simulations pass in a virtual clock. */
  readonly time?: Time
}

export interface SecureLinkListener {
  /** Receives a decrypted frame. */
  frame(via: PathName, bytes: Uint8Array): void
  /** Called when the first path of this kind, relay or direct, can send frames. */
  pathUp(via: PathName, roundTripMs?: number): void
  /** Called when no path of this kind can send frames any more. */
  pathDown(via: PathName): void
  /** Called when a handshake message is repeated, because the peer has not answered it. */
  overdue(): void
  dropped(reason: DropReason): void
}

/** The first byte ('W') of every handshake message. Records never start with this byte. */
const HANDSHAKE_MARK = 0x57
/**
 * Minimum delay before we repeat a key update that the peer has not answered. We repeat the update
 * only when we send data.
 */
const REKEY_RETRY_MS = 5_000

/** The keys that one session has given to a path. A new session replaces this whole object. */
interface PathKeys {
  readonly sender: PathSender
  /** A path decrypts as soon as it has keys, but sends only once the machine has opened it. */
  isOpen: boolean
  /** The channels on which a valid record has arrived. */
  readonly receivedOn: Set<PathChannel>
}

interface PathState {
  /** Identifies the path to the machine. The peer never sees it. */
  readonly id: number
  readonly path: Path
  keys?: PathKeys | undefined
  /** True if the path has had other keys before. Older records may still be in transit. */
  isReused: boolean
}

interface HeldRecord {
  readonly path: Path
  readonly channel: PathChannel
  readonly bytes: Uint8Array
}

export class SecureLink {
  readonly #listener: SecureLinkListener
  readonly #onFailure: (error: unknown) => undefined
  readonly #time: Time
  readonly #machine: KeyExchangeMachine
  readonly #runner: MachineRunner<KeyExchangeInput, KeyExchangeEffect>
  readonly #tasks: HandshakeTasks
  readonly #paths = new Map<Path, PathState>()
  /** Records that arrived before their keys. */
  #heldRecords: HeldRecord[] = []
  #heldBytes = 0
  /** Total size of the records that are being decrypted. */
  #decryptingBytes = 0
  /** Fires when the keys that a key update has replaced expire. */
  #eraseAlarm: Alarm | undefined
  #lastPathId = 0
  #rekeyOfferedAtMs = 0

  constructor(options: SecureLinkOptions, listener: SecureLinkListener) {
    this.#listener = listener
    this.#onFailure = options.onFailure
    this.#time = options.time ?? REAL_TIME
    this.#machine = new KeyExchangeMachine(options)
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect), this.#time)
    this.#tasks = new HandshakeTasks(options, this.#time.nowMs, (taskId, result) => {
      this.#runner.dispatch({ kind: 'result', taskId, result })
      this.#retryHeldRecords()
    })
  }

  addPath(path: Path): void {
    const id = ++this.#lastPathId
    this.#paths.set(path, { id, path, isReused: false })
    this.#runner.dispatch({ kind: 'pathAdded', pathId: id, via: path.via, load: path.load })
  }

  removePath(path: Path): void {
    const state = this.#paths.get(path)
    if (state === undefined) {
      return
    }

    this.#removeKeys(state)
    this.#paths.delete(path)
    this.#runner.dispatch({ kind: 'pathRemoved', pathId: state.id })
  }

  /** Starts a handshake, unless the link already has keys. */
  requestKeys(): void {
    this.#runner.dispatch({ kind: 'keysWanted' })
  }

  /**
   * Call this when the peer does not answer, because it may have lost its keys. A new handshake
   * begins once a relay is available, unless a busy room or a recent handshake explains the delay.
   */
  restartHandshake(): void {
    this.#runner.dispatch({ kind: 'unanswered' })
  }

  /** Encrypts a frame and sends it. Does nothing if no path of this kind is open. */
  transmit(via: PathName, channel: PathChannel, frame: readonly Uint8Array[]): void {
    const sender = this.#findOpenPath(via)?.keys?.sender
    if (sender !== undefined) {
      sender.getWriter(channel).push(frame)
      this.#rekeyIfDue(sender)
    }
  }

  receive(path: Path, channel: PathChannel, bytes: Uint8Array): void {
    const state = this.#paths.get(path)
    if (state === undefined) {
      return this.#listener.dropped('stale')
    }

    const isRecord = bytes[0] !== HANDSHAKE_MARK
    if (isRecord) {
      void this.#receiveRecord(state, channel, bytes)
      return
    }

    const type = readHandshakeType(bytes)
    if (type === undefined) {
      return this.#listener.dropped('malformed')
    }

    this.#runner.dispatch({ kind: 'message', pathId: state.id, type, bytes: bytes.slice() })
  }

  close(): void {
    this.#runner.stop()

    for (const state of this.#paths.values()) {
      this.#removeKeys(state)
    }

    this.#paths.clear()
    this.#tasks.close()
    this.#eraseAlarm?.cancel()
    this.#heldRecords = []
  }

  // ---- effects of the key exchange --------------------------------------------------------------

  #perform(effect: KeyExchangeEffect): void {
    switch (effect.kind) {
      case 'passToTask':
        return this.#tasks.receive(effect.taskId, effect.bytes)

      case 'endTask':
        // A task can end without a result, and records may have been waiting for it.
        queueMicrotask(() => this.#retryHeldRecords())
        return this.#tasks.end(effect.taskId)

      case 'eraseSession':
        this.#eraseAlarm?.cancel()
        this.#eraseAlarm = undefined
        return this.#tasks.closeSession(effect.sessionId)

      case 'overdue':
        return this.#listener.overdue()

      case 'drop':
        return this.#listener.dropped(effect.reason)

      default: {
        // The path may have been removed since the machine emitted this effect.
        const state = [...this.#paths.values()].find(({ id }) => id === effect.pathId)
        if (state !== undefined) {
          this.#performOnPath(state, effect)
        }
      }
    }
  }

  #performOnPath(state: PathState, effect: PathEffect): void {
    switch (effect.kind) {
      case 'beginTask':
        return this.#tasks.begin(effect, state.path)

      case 'transmit':
        // The path takes ownership of the bytes, and the message may have to be resent.
        return state.path.send('control', concatWithHeadroom(effect.bytes))

      case 'attach': {
        const session = this.#tasks.getSession(effect.sessionId)
        if (session !== undefined) {
          const { nowMs } = this.#time
          const sender = new PathSender(
            state.path,
            session,
            effect.pathNumber,
            nowMs,
            this.#onFailure,
          )
          state.keys = { sender, isOpen: false, receivedOn: new Set() }
        }
        return
      }

      case 'open':
        return this.#openPath(state, effect)

      case 'detach':
        return this.#removeKeys(state)

      case 'giveUp':
        return state.path.giveUp()
    }
  }

  #openPath({ path, keys }: PathState, effect: OpenPathEffect): void {
    if (keys === undefined || keys.isOpen) {
      return
    }

    const { via } = path
    const isOnlyOpenPath = this.#findOpenPath(via) === undefined
    keys.isOpen = true

    if (isOnlyOpenPath) {
      this.#listener.pathUp(via, effect.roundTripMs)
    }

    // The peer starts sending on this path only once it has decrypted a record from us. If it is
    // our turn to go first, we send an empty one. We look the keys up again, because the listener
    // may have just removed the path.
    if (effect.sendsFirst) {
      this.#paths.get(path)?.keys?.sender.getWriter('control').sendEmpty()
    }
  }

  /** Takes the keys away from a path, and tells the listener if no other of its kind is open. */
  #removeKeys(state: PathState): void {
    const { keys, path } = state
    if (keys === undefined) {
      return
    }

    keys.sender.close()
    state.keys = undefined
    state.isReused = true

    if (keys.isOpen && this.#findOpenPath(path.via) === undefined) {
      this.#listener.pathDown(path.via)
    }
  }

  /** Returns the newest open path of this kind. */
  #findOpenPath(via: PathName): PathState | undefined {
    return [...this.#paths.values()].findLast(({ keys, path }) => keys?.isOpen && path.via === via)
  }

  // ---- updating keys ----------------------------------------------------------------------------

  /** Offers a key update if the session is old enough, or has encrypted enough data. */
  #rekeyIfDue(sender: PathSender): void {
    const { updater } = sender.session
    const nowMs = this.#time.nowMs()

    if (nowMs - this.#rekeyOfferedAtMs >= REKEY_RETRY_MS && updater.isDue(nowMs)) {
      this.#rekeyOfferedAtMs = nowMs
      this.#continueRekey(sender, updater.offerIfDue(nowMs))
    }
  }

  #continueRekey(sender: PathSender, step: Promise<RekeyResult>): void {
    step
      .then((result) =>
        result.kind === 'drop' ? this.#listener.dropped(result.reason) : sender.sendRekey(result),
      )
      .catch(this.#onFailure)
  }

  /** Sets an alarm that erases old keys when they expire, even if no more records arrive. */
  #scheduleKeyErasure(layer: RecordLayer): void {
    const atMs = layer.isClosed ? undefined : layer.wakeAtMs
    if (atMs === undefined || this.#eraseAlarm !== undefined) {
      return
    }

    this.#eraseAlarm = this.#time.setAlarm(atMs, () => {
      this.#eraseAlarm = undefined
      layer.sweep(this.#time.nowMs()).then(() => this.#scheduleKeyErasure(layer), this.#onFailure)
    })
  }

  // ---- decrypting -------------------------------------------------------------------------------

  /**
   * A failure to decrypt goes to `onFailure`. An exception from the listener is a bug, and surfaces
   * as it would from any other event handler.
   */
  async #receiveRecord(state: PathState, channel: PathChannel, bytes: Uint8Array): Promise<void> {
    const { keys, path } = state
    if (keys === undefined) {
      return this.#holdUntilKeysArrive(path, channel, bytes)
    }

    // If the peer sends faster than we can decrypt, we drop its records to limit our memory use.
    const cost = bytes.length + DECRYPTING_OVERHEAD_BYTES
    if (this.#decryptingBytes + cost > DECRYPTING_BYTES_MAX) {
      return this.#listener.dropped('over-window')
    }

    const { session, pathNumber } = keys.sender
    const recordChannel = toRecordChannel(path, pathNumber, channel)

    this.#decryptingBytes += cost
    const result = await session.records
      .open(recordChannel, bytes, this.#time.nowMs())
      .catch(this.#onFailure)
    this.#decryptingBytes -= cost
    this.#scheduleKeyErasure(session.records)

    if (result === undefined) {
      return // The cryptography has failed, and `onFailure` has reported that.
    }

    // The path has lost these keys while the record was being decrypted.
    if (state.keys !== keys) {
      return this.#listener.dropped('stale')
    }

    if (result.kind !== 'drop') {
      return this.#handleRecord(state, keys, channel, result)
    }

    this.#listener.dropped(result.reason)

    // A record that cannot be decrypted breaks an ordered channel. The exception is a path that had
    // other keys before: until the channel's first valid record, a bad one may just be a late one.
    const isLeftOver = state.isReused && !keys.receivedOn.has(channel)
    if (recordChannel.ordered && !isLeftOver) {
      this.#runner.dispatch({ kind: 'pathBroken', pathId: state.id })
    }
  }

  #handleRecord(
    state: PathState,
    { sender, receivedOn }: PathKeys,
    channel: PathChannel,
    { type, body }: OpenedRecord,
  ): void {
    const { session } = sender
    const isFirst = receivedOn.size === 0
    receivedOn.add(channel)

    if (isFirst) {
      this.#runner.dispatch({ kind: 'firstRecord', sessionId: session.id, pathId: state.id })
    }

    // All other types of record are steps of a key update.
    if (type !== 'data') {
      return this.#continueRekey(sender, session.updater.receive(type, body, this.#time.nowMs()))
    }

    if (body.length === 0) {
      return // An empty record only confirms the keys.
    }

    const frames = trySplitFrames(body)
    if (frames === undefined) {
      return this.#listener.dropped('malformed')
    }

    for (const frame of frames) {
      this.#listener.frame(state.path.via, frame)
    }
  }

  /**
   * Holds a record for which the path has no keys yet, because it has arrived through a relay while
   * the handshake is still running. A direct connection preserves order, so such a record is
   * dropped there.
   */
  #holdUntilKeysArrive(path: Path, channel: PathChannel, bytes: Uint8Array): void {
    const isFull =
      this.#heldRecords.length >= HELD_RECORDS_MAX ||
      this.#heldBytes + bytes.length > HELD_RECORDS_BYTES_MAX
    if (path.via !== 'relay' || isFull || !this.#machine.isBusy) {
      return this.#listener.dropped('stale')
    }

    this.#heldRecords.push({ path, channel, bytes: bytes.slice() })
    this.#heldBytes += bytes.length
  }

  /** Receives the held records again. Those that still have no keys are held again, or dropped. */
  #retryHeldRecords(): void {
    const held = this.#heldRecords
    this.#heldRecords = []
    this.#heldBytes = 0

    for (const { path, channel, bytes } of held) {
      this.receive(path, channel, bytes)
    }
  }
}
