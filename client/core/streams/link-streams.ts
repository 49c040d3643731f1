// The streams of one link, which is the connection to one endpoint of a peer. This class runs the
// streams machine (protocol/core/streams/machine.ts), and passes its effects to the open streams.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { StreamRefusal } from '../../../protocol/core/streams/frames.ts'
import {
  type StreamFailure,
  type StreamsEffect,
  type StreamsInput,
  StreamsMachine,
} from '../../../protocol/core/streams/machine.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { resetError, TIMED_OUT } from './reset-codes.ts'
import { PeerStream, type StreamPort } from './stream.ts'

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
  readonly remote: StreamPort['remote']
  /** Resolves to the number of bytes that a stream may write. Undefined if there is no limit. */
  readonly waitForBandwidth: StreamPort['waitForBandwidth']
  readonly isReachable: () => boolean
  /** Resolves when the peer has the message. */
  send(message: Uint8Array): Promise<unknown>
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
      release: (stream) => {
        // Check that this is still the same stream, because a peer reuses stream numbers after a
        // reload.
        if (this.#open.get(stream.id) === stream) {
          this.#open.delete(stream.id)
          this.#keepWhileInFlight(stream)
        }
      },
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

  /** Fails all streams on our side, and sends the peer a frame that makes it fail them too. */
  failAll(): void {
    this.#runner.dispatch({ kind: 'abandoned' })
  }

  /**
   * For a machine from an earlier link: repeats that frame, which the link could no longer send.
   */
  notifyOfLostStreams(): void {
    this.failAll()
  }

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

    await this.#flush()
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

    await this.#flush()
  }

  /** Ends the waiting of `closeRoom` and `closeAndFlush`. The peer may still return. */
  onPeerLeft(): void {
    this.#nextDeparture.resolve()
    this.#nextDeparture = Promise.withResolvers()
  }

  #flush(): Promise<void> {
    return Promise.race([this.#lastSending, this.#nextDeparture.promise])
  }

  /** Fails all streams, and returns the machine with which a later link can continue. */
  failAndDetach(): StreamsMachine {
    this.failAll()
    this.#runner.stop()
    return this.#machine
  }

  /** The last step of closing the client. Fails any streams that are left, and stops for good. */
  dispose(): void {
    this.#isClosing = true
    this.failAndDetach()
  }

  #add(id: number, label: string): PeerStream {
    const stream = new PeerStream(id, this.#peer, label, this.#port)
    this.#open.set(id, stream)
    return stream
  }

  /** Keeping every stream would let a peer that acknowledges nothing fill our memory. */
  #keepWhileInFlight(stream: PeerStream): void {
    if (this.#machine.isInFlight(stream.id)) {
      this.#draining.add(stream)
      void Promise.resolve(this.#lastSending).then(() => this.#draining.delete(stream))
    }
  }

  #send(sendId: number, message: Uint8Array): void {
    // The link rejects only when it discards its whole queue. Whoever makes it do so also fails all
    // streams, so the error needs no handling here.
    this.#lastSending = this.#link.send(message).then(
      () => this.#runner.dispatch({ kind: 'settled', sendId }),
      () => {},
    )
  }

  #perform(effect: StreamsEffect): void {
    switch (effect.kind) {
      case 'send':
        return this.#send(effect.sendId, effect.message)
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
        return abortedByPeerError('the peer reset the stream', failure.code)

      case 'stop':
        return abortedByPeerError('the peer stopped reading', failure.code)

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

function abortedByPeerError(problem: string, code: number): WaypostError {
  if (code !== TIMED_OUT) {
    return resetError(problem, { cause: code })
  }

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
