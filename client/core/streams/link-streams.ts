// The streams of one link. This class runs the streams machine (protocol/core/streams/machine.ts),
// and passes its effects to the open streams.
//
// channels/client-streams.ts ends the streams when:
//
//   a room closes            `closeRoom` ends the streams of that room
//   the peer loses access    `withdraw` ends them, and also takes back their unsent data
//   the link drops data      `failAll` ends all streams, and new ones can be opened
//   the link ends            `failAndDetach` returns the machine, for a later link to continue with
//   our client closes        `closeAndFlush` notifies the peer, and then `dispose` stops for good

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { PathName, Share } from '../../../protocol/core/base/traffic.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { StreamRefusal } from '../../../protocol/core/streams/frames.ts'
import type { ConnectionEvent } from '../../../protocol/core/streams/host-interface.ts'
import {
  type StreamFailure,
  type StreamsEffect,
  type StreamsInput,
  StreamsMachine,
} from '../../../protocol/core/streams/machine.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import type { LinkSendOptions } from '../link/send-options.ts'
import type { ExtraConnections } from './extra-connections.ts'
import type { RemoteWatcher } from './remote.ts'
import { PeerStream, resetError, type StreamPort, TIMED_OUT } from './stream.ts'

export interface LinkStreamsOptions {
  readonly peer: PeerId
  /** True for exactly one of the two peers, which uses the even stream numbers. */
  readonly usesEvenIds: boolean
  /** The machine to continue with, if an earlier link to the same endpoint has left one. */
  readonly machine?: StreamsMachine | undefined
}

/** What the streams need from their link. */
export interface StreamsLink {
  /** Lets a file transfer find out whether the other end is still there. */
  readonly remote: RemoteWatcher
  /** Resolves to the number of bytes that a stream may write. Undefined if there is no limit. */
  readonly waitForBandwidth: (share: Share, bytes: number) => Promise<number> | undefined
  readonly isReachable: () => boolean
  /** Resolves when the peer has the message, to the path that it took. */
  send(message: Uint8Array, options: LinkSendOptions): Promise<PathName>
  readonly extraConnections: Pick<ExtraConnections, 'connect' | 'disconnect'>
  /** Called when the peer has opened a stream, which must then be accepted or refused. */
  onStream(stream: PeerStream): void
  dropped(reason: DropReason): void
}

export class LinkStreams {
  readonly #peer: PeerId
  readonly #link: StreamsLink
  readonly #machine: StreamsMachine
  readonly #runner: MachineRunner<StreamsInput, StreamsEffect>
  readonly #open = new Map<number, PeerStream>()
  /** The streams that have ended here, while the link may still have some of their data. */
  readonly #draining = new Set<PeerStream>()
  readonly #port: StreamPort
  /** True if our own client is closing. Streams then fail with `closed`, not `peer-unreachable`. */
  #isClosing = false
  /** Resolves when the link has delivered our latest message, or has given up. */
  #lastSending: Promise<void> | undefined
  /** Resolves when the peer next leaves, after which it will acknowledge nothing. */
  #nextDeparture = Promise.withResolvers<void>()

  constructor({ peer, usesEvenIds, machine }: LinkStreamsOptions, link: StreamsLink) {
    this.#peer = peer
    this.#link = link
    this.#machine = machine ?? new StreamsMachine({ instance: newInstance(), usesEvenIds })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    this.#port = {
      dispatch: (input) => this.#runner.dispatch(input),
      remote: link.remote,
      waitForBandwidth: link.waitForBandwidth,
      isFull: (streamId) => this.#machine.isFull(streamId),
      isReachable: link.isReachable,
      progressAtMs: (streamId, expectsData) => this.#machine.progressAtMs(streamId, expectsData),
      release: (stream) => this.#release(stream),
    }
  }

  get size(): number {
    return this.#open.size
  }

  open(label: string): PeerStream {
    const id = this.#machine.reserveStreamId()
    if (id === undefined) {
      throw new WaypostError('queue-full', `too many streams to ${this.#peer} are open`, {
        hint: 'Close one first.',
      })
    }

    const stream = this.#add(id, label)
    this.#runner.dispatch({ kind: 'open', stream: id, label })
    return stream
  }

  /** Receives a message of the streams protocol from the peer. */
  receive(message: Uint8Array): void {
    this.#runner.dispatch({ kind: 'message', message })
  }

  onConnection(connection: number, event: ConnectionEvent): void {
    this.#runner.dispatch({ kind: 'connection', connection, event })
  }

  // ---- ending streams ---------------------------------------------------------------------------

  /**
   * Ends the streams of a room. Resolves when the peer has been notified and has received all
   * earlier messages.
   */
  async closeRoom(room: string): Promise<void> {
    for (const stream of this.#open.values()) {
      if (stream.room === room) {
        stream.abort(new WaypostError('closed', `the room '${room}' is closed`))
      }
    }

    await this.#untilDeliveredOrPeerLeft()
  }

  /** Fails the streams of these rooms, and sends none of the data that they have written. */
  withdraw(rooms: readonly string[], error: WaypostError): void {
    const streams = [...this.#open.values(), ...this.#draining].filter(
      ({ room }) => room !== undefined && rooms.includes(room),
    )
    this.#runner.dispatch({ kind: 'withdraw', streams: new Set(streams.map(({ id }) => id)) })

    for (const stream of streams) {
      stream.fail('both', error)
    }
  }

  /** Fails all streams on our side, and tells the peer that every stream so far is lost. */
  failAll(): void {
    this.#runner.dispatch({ kind: 'abandoned' })
  }

  /** Fails all streams, and returns the machine with which a later link can continue. */
  failAndDetach(): StreamsMachine {
    this.failAll()
    this.#runner.stop()
    return this.#machine
  }

  /**
   * Ends all streams because the client is closing. Resolves when the peer has been notified and
   * has received all earlier messages.
   */
  async closeAndFlush(): Promise<void> {
    this.#isClosing = true

    // Without open streams, the peer needs no notification.
    if (this.size > 0) {
      this.failAll()
    }

    await this.#untilDeliveredOrPeerLeft()
  }

  /** The last step of closing the client. Fails any streams that are left, and stops for good. */
  dispose(): void {
    this.#isClosing = true
    this.failAndDetach()
  }

  /** Ends the waiting of `closeRoom` and `closeAndFlush`. The peer may still return. */
  onPeerLeft(): void {
    this.#nextDeparture.resolve()
    this.#nextDeparture = Promise.withResolvers()
  }

  /** The link delivers in order, so it is enough to wait for our latest message. */
  #untilDeliveredOrPeerLeft(): Promise<void> {
    return Promise.race([this.#lastSending, this.#nextDeparture.promise])
  }

  // ---- running the machine ----------------------------------------------------------------------

  #add(id: number, label: string): PeerStream {
    const stream = new PeerStream(id, this.#peer, label, this.#port)
    this.#open.set(id, stream)
    return stream
  }

  /** Forgets a stream that has ended, once the link no longer has any of its data. */
  #release(stream: PeerStream): void {
    // The number may belong to another stream by now, because a peer reuses them after a reload.
    if (this.#open.get(stream.id) !== stream) {
      return
    }

    this.#open.delete(stream.id)

    // Keeping every stream would let a peer that acknowledges nothing fill our memory.
    if (this.#machine.isInFlight(stream.id)) {
      this.#draining.add(stream)
      void Promise.resolve(this.#lastSending).then(() => this.#draining.delete(stream))
    }
  }

  #send({ sendId, message, connection }: Extract<StreamsEffect, { kind: 'send' }>): void {
    // The link reports this while its own machine is running, so our answer has to wait.
    const onProgress = (kind: 'early' | 'repeated') =>
      queueMicrotask(() => this.#runner.dispatch({ kind, sendId }))

    // The link rejects only when it discards its whole queue. That also leads to `failAll` or
    // `failAndDetach`, so the error needs no handling here.
    this.#lastSending = this.#link.send(message, { connection, onProgress }).then(
      (via) => this.#runner.dispatch({ kind: 'settled', sendId, via }),
      () => {},
    )
  }

  #perform(effect: StreamsEffect): void {
    switch (effect.kind) {
      case 'send':
        return this.#send(effect)
      case 'connect':
      case 'disconnect':
        return this.#link.extraConnections[effect.kind](effect.connection)
      case 'drop':
        return this.#link.dropped(effect.reason)
      case 'opened':
        return this.#link.onStream(this.#add(effect.stream, effect.label))
      case 'accepted':
        return this.#open.get(effect.stream)?.onAccepted()
      case 'data':
        return this.#open.get(effect.stream)?.onData(effect.bytes)
      case 'ended':
        return this.#open.get(effect.stream)?.onEnded()
      case 'drained':
        return this.#open.get(effect.stream)?.onDrained()
      case 'acknowledged':
        return this.#open.get(effect.stream)?.onAcknowledged()
      case 'failed':
        return this.#open.get(effect.stream)?.fail(effect.half, this.#toError(effect.failure))
    }
  }

  #toError(failure: StreamFailure): WaypostError {
    switch (failure.why) {
      case 'reset':
      case 'stop': {
        if (failure.code === TIMED_OUT) {
          return peerTimedOutError()
        }

        const problem =
          failure.why === 'reset' ? 'the peer reset the stream' : 'the peer stopped reading'
        return resetError(problem, { cause: failure.code })
      }

      case 'refused': {
        const { reason } = failure
        const code = reason === 'not-allowed' ? 'not-allowed' : 'declined'
        return new WaypostError(code, REFUSALS[reason], { cause: reason })
      }

      case 'over-window':
        return resetError('the peer exceeded the window of the stream')

      case 'lost':
        if (this.#isClosing) {
          return new WaypostError('closed', 'this Waypost is closed')
        }

        return new WaypostError(
          'peer-unreachable',
          'the peer closed, reloaded its page, or was unreachable for too long',
          { hint: 'Start again when the peer is connected.' },
        )
    }
  }
}

function peerTimedOutError(): WaypostError {
  return new WaypostError('timeout', 'the peer gave up, because the transfer made no progress', {
    hint: 'The peer can allow more time with `timeoutMs`.',
  })
}

const REFUSALS: Record<StreamRefusal, string> = {
  unwanted: 'the peer does not listen for streams',
  'too-many': 'the peer has reached its limit of open streams',
  'not-allowed': 'the peer refused the transfer, because this client has no right to send',
  'not-a-member': 'the peer refused the transfer, because it does not share this room with us',
  'too-many-waiting': 'too many streams and files are already waiting for a listener at the peer',
  malformed: 'the peer could not read the header of the transfer',
}

/**
 * Returns the random number by which a peer can tell this machine from an earlier one. It is never
 * 0, because 0 stands for an unknown instance.
 */
function newInstance(): number {
  return crypto.getRandomValues(new Uint32Array(1))[0] || 1
}
