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
  readonly even: boolean
  /** The machine to continue with, if an earlier link to the same endpoint has left one. */
  readonly machine?: StreamsMachine | undefined
}

export interface StreamsListener
  extends Pick<StreamPort, 'requestTurn' | 'isReachable' | 'remote'> {
  /** Resolves when the peer has the message. */
  send(message: Uint8Array): Promise<unknown>
  /** Called when the peer has opened a stream, which the listener must accept or refuse. */
  onStream(stream: PeerStream): void
  dropped(reason: DropReason): void
}

export class LinkStreams {
  readonly #peer: PeerId
  readonly #listener: StreamsListener
  readonly #machine: StreamsMachine
  readonly #runner: MachineRunner<StreamsInput, StreamsEffect>
  readonly #open = new Map<number, PeerStream>()
  readonly #port: StreamPort
  /** True if our own client is closing. Streams then fail with `closed`, not `peer-unreachable`. */
  #isClosing = false
  /** Resolves when the link has delivered our latest message, or has given up. */
  #lastSending: Promise<void> | undefined

  constructor({ peer, even, machine }: LinkStreamsOptions, listener: StreamsListener) {
    this.#peer = peer
    this.#listener = listener
    this.#machine = machine ?? new StreamsMachine({ instance: newInstance(), even })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    this.#port = {
      dispatch: (input) => this.#runner.dispatch(input),
      remote: listener.remote,
      requestTurn: listener.requestTurn,
      isFull: (stream) => this.#machine.isFull(stream),
      isReachable: listener.isReachable,
      progressAtMs: (stream, expectsData) => this.#machine.progressAtMs(stream, expectsData),
      release: (stream) => {
        // Check that this is still the same stream, because a peer reuses stream numbers after a
        // reload.
        if (this.#open.get(stream.id) === stream) {
          this.#open.delete(stream.id)
        }
      },
    }
  }

  get size(): number {
    return this.#open.size
  }

  open(label: string): PeerStream {
    const id = this.#machine.reserve()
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

  /** Fails all streams, because the link has dropped some of their data or is ending. */
  failAll(): void {
    this.#runner.dispatch({ kind: 'abandoned' })
  }

  /**
   * Ends the streams of a room. Resolves when the peer has been notified and has received all
   * earlier messages.
   */
  async closeRoom(room: string): Promise<void> {
    for (const stream of this.#open.values()) {
      if (stream.room === room) {
        stream.breakOff(new WaypostError('closed', `the room '${room}' is closed`))
      }
    }

    await this.#lastSending
  }

  /**
   * Ends all streams because the client is closing. Resolves when the peer has been notified and
   * has received all earlier messages.
   */
  async shutDown(): Promise<void> {
    this.#isClosing = true

    if (this.size > 0) {
      this.failAll()
    }

    await this.#lastSending
  }

  /** Fails all streams, and returns the machine with which a later link can continue. */
  detach(): StreamsMachine {
    this.failAll()
    this.#runner.stop()
    return this.#machine
  }

  /** Fails all streams because the client is closing. Unlike `shutDown`, it waits for nothing. */
  close(): void {
    this.#isClosing = true
    this.failAll()
    this.#runner.stop()
  }

  #add(id: number, label: string): PeerStream {
    const stream = new PeerStream(id, this.#peer, label, this.#port)
    this.#open.set(id, stream)
    return stream
  }

  #send(token: number, message: Uint8Array): void {
    this.#lastSending = this.#listener.send(message).then(
      () => this.#runner.dispatch({ kind: 'settled', token }),
      () => {}, // The link has given up, and `failAll` fails all streams at once.
    )
  }

  #perform(effect: StreamsEffect): void {
    switch (effect.kind) {
      case 'send':
        return this.#send(effect.token, effect.message)
      case 'drop':
        return this.#listener.dropped(effect.reason)
      case 'opened':
        return this.#listener.onStream(this.#add(effect.stream, effect.label))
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
