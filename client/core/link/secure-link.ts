// Encrypts the link to one remote endpoint, which is one running client of a peer. `PeerLink` adds
// the paths, passes in the frames to send, and gets the decrypted frames back.
//
// The key exchange machine decides when to start a handshake and which path gets keys, and
// `HandshakeTasks` does the cryptography for it. One session serves all paths, and each path has
// its own keys.
//
//   frame    a plaintext unit of the link, such as a fragment or an acknowledgement
//   record   one or more frames, encrypted
//   path     one route to the endpoint: through a room, or a direct connection
//   session  the keys that one handshake has produced
//
// A path begins without keys, and holds back the records that arrive on it. Once it is *attached*
// to a session, it decrypts them. Once it is *open*, it also sends. A new session starts it over.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import type { PathName } from '../../../protocol/core/base/traffic.ts'
import type { PathChannel } from '../../../protocol/core/link/machine.ts'
import { readHandshakeType } from '../../../protocol/core/session/handshake/layout.ts'
import {
  HELD_RECORDS_BYTES_MAX,
  HELD_RECORDS_MAX,
  OPENING_BYTES_MAX,
  OPENING_OVERHEAD_BYTES,
  RECORD_BODY_BYTES_MAX,
} from '../../../protocol/core/session/key-exchange/limits.ts'
import { KeyExchangeMachine } from '../../../protocol/core/session/key-exchange/machine.ts'
import type {
  KeyExchangeEffect,
  KeyExchangeInput,
} from '../../../protocol/core/session/key-exchange/types.ts'
import type { RekeyResult } from '../../../protocol/core/session/records/key-update.ts'
import { RECORD_FRONT_BYTES } from '../../../protocol/core/session/records/layout.ts'
import type { OpenedRecord } from '../../../protocol/core/session/records/receiver.ts'
import type {
  RecordChannel,
  RecordLayer,
} from '../../../protocol/core/session/records/record-layer.ts'
import {
  type RecordSink,
  RecordWriter,
} from '../../../protocol/core/session/records/record-writer.ts'
import { trySplitFrames } from '../../../protocol/core/wire/batch.ts'
import { type Alarm, REAL_TIME, type Time } from '../base/clock.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { type Path, toRecordChannel } from '../base/path.ts'
import { type HandshakeOptions, HandshakeTasks } from './handshake-tasks.ts'
import type { LiveSession } from './live-session.ts'

export interface SecureLinkOptions extends HandshakeOptions {
  /** True on exactly one side, whose handshake wins if both sides start one at the same time. */
  readonly winsTies: boolean
  /** Simulations pass in a virtual clock. */
  readonly time?: Time
}

export interface SecureLinkListener {
  /** Receives a decrypted frame. */
  frame(via: PathName, bytes: Uint8Array): void
  /**
   * Called when frames can be sent over this path, which remains true until `pathDown` is called.
   */
  pathUp(via: PathName, roundTripMs?: number): void
  pathDown(via: PathName): void
  dropped(reason: DropReason): void
}

/**
 * Maximum size of a record that carries datagrams. It must fit into one packet, because the loss of
 * any one of its packets would lose all of its datagrams.
 */
const GOSSIP_BODY_BYTES_MAX = 1_100
/** The first byte ('W') of every handshake message. Records never start with this byte. */
const HANDSHAKE_MARK = 0x57
/**
 * Minimum delay before we repeat a key update that the peer has not answered. We repeat the update
 * only when we send data.
 */
const REKEY_RETRY_MS = 5_000

interface PathState {
  /** Identifies the path to the machine. The peer never sees it. */
  readonly id: number
  readonly path: Path
  /** The path's session, and the number from which both peers derive its keys. */
  attached: { readonly session: LiveSession; readonly pathNumber: number } | undefined
  isOpen: boolean
  /** The channels on which a record of the current session has arrived. */
  readonly receivedOn: Set<PathChannel>
  /**
   * True if an earlier session used this path. Records from that session may still be in transit.
   */
  isReused: boolean
  readonly writers: Map<PathChannel, RecordWriter>
}

interface HeldRecord {
  readonly path: Path
  readonly channel: PathChannel
  readonly bytes: Uint8Array
}

export class SecureLink {
  readonly #listener: SecureLinkListener
  readonly #onFailure: (error: unknown) => void
  readonly #time: Time
  readonly #machine: KeyExchangeMachine
  readonly #runner: MachineRunner<KeyExchangeInput, KeyExchangeEffect>
  readonly #tasks: HandshakeTasks
  readonly #paths = new Map<Path, PathState>()
  /** Records that arrived before their keys. */
  #held: HeldRecord[] = []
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
    this.#tasks = new HandshakeTasks(options, this.#time.nowMs, (task, result) => {
      this.#runner.dispatch({ kind: 'result', task, result })
      this.#retryHeld()
    })
  }

  addPath(path: Path): void {
    const id = ++this.#lastPathId
    this.#paths.set(path, {
      id,
      path,
      attached: undefined,
      isOpen: false,
      isReused: false,
      receivedOn: new Set(),
      writers: new Map(),
    })

    this.#runner.dispatch({ kind: 'pathUp', path: id, via: path.via, load: path.load })
  }

  removePath(path: Path): void {
    const state = this.#paths.get(path)
    if (state === undefined) {
      return
    }

    this.#detach(state)
    this.#paths.delete(path)
    this.#runner.dispatch({ kind: 'pathDown', path: state.id })
  }

  /** Starts a handshake, unless the link already has keys. */
  requestKeys(): void {
    this.#runner.dispatch({ kind: 'wanted' })
  }

  /** Called when the peer has acknowledged nothing for a long time. */
  onUnanswered(): void {
    this.#runner.dispatch({ kind: 'unanswered' })
  }

  /** Encrypts a frame and sends it. Does nothing if no path of this kind is open. */
  transmit(via: PathName, channel: PathChannel, frame: readonly Uint8Array[]): void {
    const state = this.#findOpenPath(via)
    if (state === undefined) {
      return
    }

    this.#getWriter(state, channel)?.push(frame)
    this.#rekeyIfDue(state)
  }

  receive(path: Path, channel: PathChannel, bytes: Uint8Array): void {
    const state = this.#paths.get(path)
    if (state === undefined) {
      return this.#listener.dropped('stale')
    }

    const isRecord = bytes[0] !== HANDSHAKE_MARK
    if (isRecord) {
      return this.#receiveRecord(state, channel, bytes)
    }

    const type = readHandshakeType(bytes)
    if (type === undefined) {
      return this.#listener.dropped('malformed')
    }

    this.#runner.dispatch({ kind: 'message', path: state.id, type, bytes: bytes.slice() })
  }

  close(): void {
    this.#runner.stop()

    for (const state of this.#paths.values()) {
      this.#detach(state)
    }

    this.#paths.clear()
    this.#tasks.close()
    this.#eraseAlarm?.cancel()
    this.#held = []
  }

  // ---- effects of the key exchange --------------------------------------------------------------

  #perform(effect: KeyExchangeEffect): void {
    switch (effect.kind) {
      case 'feed':
        return this.#tasks.feed(effect.task, effect.bytes)

      case 'end':
        // A task can end without a result, and records may have been waiting for it.
        queueMicrotask(() => this.#retryHeld())
        return this.#tasks.end(effect.task)

      case 'retire':
        this.#eraseAlarm?.cancel()
        this.#eraseAlarm = undefined
        return this.#tasks.retire(effect.session)

      case 'drop':
        return this.#listener.dropped(effect.reason)

      default: {
        // The path may have been removed since the machine emitted this effect.
        const state = [...this.#paths.values()].find(({ id }) => id === effect.path)
        if (state !== undefined) {
          this.#performOnPath(state, effect)
        }
      }
    }
  }

  #performOnPath(state: PathState, effect: Extract<KeyExchangeEffect, { path: number }>): void {
    switch (effect.kind) {
      case 'begin':
        return this.#tasks.begin(effect, state.path)

      case 'transmit':
        return state.path.send('control', copyWithHeadroom(effect.bytes))

      case 'attach': {
        const session = this.#tasks.session(effect.session)
        if (session !== undefined) {
          state.attached = { session, pathNumber: effect.pathNumber }
          state.receivedOn.clear()
        }
        return
      }

      case 'open':
        return this.#startSending(state, effect)

      case 'detach':
        return this.#detach(state)

      case 'giveUp':
        return state.path.giveUp()
    }
  }

  /** Starts sending on the path. The listener hears only of the first open path of each kind. */
  #startSending(state: PathState, effect: Extract<KeyExchangeEffect, { kind: 'open' }>): void {
    if (state.isOpen) {
      return
    }

    const { via } = state.path
    const isOnlyOpenPath = this.#findOpenPath(via) === undefined
    state.isOpen = true

    if (isOnlyOpenPath) {
      this.#listener.pathUp(via, effect.roundTripMs)
    }

    // The peer starts sending on this path only once it has decrypted a record from us. If it is
    // our turn to go first, we send an empty one.
    if (effect.sendsFirst) {
      this.#getWriter(state, 'control')?.sendEmpty()
    }
  }

  /**
   * Takes the keys away from a path. The listener hears only of the last open path of each kind.
   */
  #detach(state: PathState): void {
    const { attached, isOpen, writers, path } = state
    if (attached !== undefined) {
      attached.session.records.closePath(attached.pathNumber)
      state.isReused = true
    }

    for (const writer of writers.values()) {
      writer.close()
    }

    writers.clear()
    state.attached = undefined
    state.isOpen = false

    if (isOpen && this.#findOpenPath(path.via) === undefined) {
      this.#listener.pathDown(path.via)
    }
  }

  /** Returns the newest open path of this kind. */
  #findOpenPath(via: PathName): PathState | undefined {
    return [...this.#paths.values()].findLast(({ isOpen, path }) => isOpen && path.via === via)
  }

  // ---- encrypting -------------------------------------------------------------------------------

  /** Returns the writer that packs a channel's frames into records, or undefined without keys. */
  #getWriter(state: PathState, channel: PathChannel): RecordWriter | undefined {
    const { attached, path, writers } = state
    if (attached === undefined) {
      return undefined
    }

    // A relay has only one channel.
    const name = path.via === 'relay' ? 'control' : channel
    const existing = writers.get(name)
    if (existing !== undefined) {
      return existing
    }

    // `gossip` is the unreliable channel, which carries datagrams.
    const bytesMax = name === 'gossip' ? GOSSIP_BODY_BYTES_MAX : RECORD_BODY_BYTES_MAX
    const sink: RecordSink = {
      send: (record) => path.send(name, record),
      expect: (next) => path.holdBatchFor?.(next),
      onFailure: this.#onFailure,
    }
    const to = toRecordChannel(path, attached.pathNumber, name)
    const writer = new RecordWriter(attached.session.records, to, bytesMax, sink, this.#time.nowMs)
    writers.set(name, writer)

    return writer
  }

  /** Offers a key update if the session is old enough, or has encrypted enough data. */
  #rekeyIfDue(state: PathState): void {
    const session = state.attached?.session
    const nowMs = this.#time.nowMs()
    if (session === undefined || nowMs - this.#rekeyOfferedAtMs < REKEY_RETRY_MS) {
      return
    }

    if (session.updater.isDue(nowMs)) {
      this.#rekeyOfferedAtMs = nowMs
      this.#sendRekey(state, session, session.updater.offerIfDue(nowMs)).catch(this.#onFailure)
    }
  }

  /** Sends the next record of a key update, if this step of the update produces one. */
  async #sendRekey(
    state: PathState,
    session: LiveSession,
    step: Promise<RekeyResult>,
  ): Promise<void> {
    const result = await step
    if (result.kind === 'drop') {
      return this.#listener.dropped(result.reason)
    }

    // The path may have lost its keys, or moved to another session, while we waited.
    const { attached, path } = state
    if (result.kind !== 'send' || attached?.session !== session) {
      return
    }

    const channel = toRecordChannel(path, attached.pathNumber, 'control')
    const sealing = session.records.seal(channel, result.type, result.body, this.#time.nowMs())

    // If that happens during encryption, `sealing` may reject, and we no longer need the record.
    await Promise.allSettled([sealing])
    if (state.attached === attached) {
      path.send('control', await sealing)
    }
  }

  // ---- decrypting -------------------------------------------------------------------------------

  #receiveRecord(state: PathState, channel: PathChannel, bytes: Uint8Array): void {
    const { attached, path } = state
    if (attached === undefined) {
      return this.#hold(path, channel, bytes)
    }

    const from = toRecordChannel(path, attached.pathNumber, channel)
    void this.#decrypt(attached.session.records, from, bytes)?.then((opened) => {
      // The path has lost these keys while the record was being decrypted.
      if (state.attached !== attached) {
        return this.#listener.dropped('stale')
      }

      if (opened.kind === 'opened') {
        return this.#handleRecord(state, channel, attached.session, opened)
      }

      this.#listener.dropped(opened.reason)

      // A record that cannot be decrypted breaks an ordered channel. The exception is a path that
      // had an earlier session: until the channel's first valid record, a bad one may just be a
      // late record of that session.
      const isLeftOver = state.isReused && !state.receivedOn.has(channel)
      if (from.ordered && !isLeftOver) {
        this.#runner.dispatch({ kind: 'broken', path: state.id })
      }
    })
  }

  /**
   * Decrypts a record. If the peer sends faster than we can decrypt, the record is dropped to limit
   * our memory use, and the result is undefined.
   */
  #decrypt(layer: RecordLayer, from: RecordChannel, bytes: Uint8Array) {
    const cost = bytes.length + OPENING_OVERHEAD_BYTES
    if (this.#decryptingBytes + cost > OPENING_BYTES_MAX) {
      this.#listener.dropped('over-window')
      return undefined
    }

    this.#decryptingBytes += cost
    return layer.open(from, bytes, this.#time.nowMs()).then((opened) => {
      this.#decryptingBytes -= cost
      this.#eraseOldKeys(layer)
      return opened
    })
  }

  /** Erases old keys when they expire, even if no more records arrive. */
  #eraseOldKeys(layer: RecordLayer): void {
    const atMs = layer.isClosed ? undefined : layer.wakeAtMs
    if (atMs === undefined || this.#eraseAlarm !== undefined) {
      return
    }

    this.#eraseAlarm = this.#time.setAlarm(atMs, () => {
      this.#eraseAlarm = undefined
      void layer.sweep(this.#time.nowMs()).then(() => this.#eraseOldKeys(layer))
    })
  }

  #handleRecord(
    state: PathState,
    channel: PathChannel,
    session: LiveSession,
    { type, body }: OpenedRecord,
  ): void {
    const isFirst = state.receivedOn.size === 0
    state.receivedOn.add(channel)

    if (isFirst) {
      this.#runner.dispatch({ kind: 'received', session: session.id, path: state.id })
    }

    // All other records belong to a key update.
    if (type !== 'data') {
      const step = session.updater.receive(type, body, this.#time.nowMs())
      this.#sendRekey(state, session, step).catch(this.#onFailure)
      return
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
  #hold(path: Path, channel: PathChannel, bytes: Uint8Array): void {
    const isFull =
      this.#held.length >= HELD_RECORDS_MAX ||
      this.#heldBytes + bytes.length > HELD_RECORDS_BYTES_MAX
    if (path.via !== 'relay' || isFull || !this.#machine.isBusy) {
      return this.#listener.dropped('stale')
    }

    this.#held.push({ path, channel, bytes: bytes.slice() })
    this.#heldBytes += bytes.length
  }

  /** Receives the held records again. Those that still have no keys are held again, or dropped. */
  #retryHeld(): void {
    const held = this.#held
    this.#held = []
    this.#heldBytes = 0

    for (const { path, channel, bytes } of held) {
      this.receive(path, channel, bytes)
    }
  }
}

/**
 * Copies a handshake message, because the path takes ownership of the bytes and the message may
 * have to be resent. The copy has free space in front, for the path's own header.
 */
function copyWithHeadroom(bytes: Uint8Array): Uint8Array {
  const copy = new Uint8Array(RECORD_FRONT_BYTES + bytes.length)
  copy.set(bytes, RECORD_FRONT_BYTES)
  return copy.subarray(RECORD_FRONT_BYTES)
}
