// Owns the RTCPeerConnection of a call (call.ts), and the tracks that we send on it. It carries out
// the *operations* that protocol/media/machine.ts asks for, such as answering an offer, and reports
// the connection's events. It makes no decisions about the negotiation.

import type { CallOperation, ConnectionSnapshot } from '../../protocol/media/machine.ts'
import type { ListedStream, SignalContent } from '../../protocol/media/signals.ts'
import type { FeatureHost } from '../core/index.ts'
import { getConnectivity } from '../core/internals.ts'
import { withCurrentRole } from './ice-restarts.ts'
import { type OutgoingStreams, OutgoingTracks } from './tracks.ts'

export interface CallConnectionListener {
  onNegotiationNeeded(): void
  onStateChange(): void
  /** Called when a track of this stream has arrived. */
  onRemoteStream(stream: MediaStream): void
  /** Called with the peer's list of streams, before we apply the description that it came with. */
  onTheirStreams(streams: readonly ListedStream[]): void
  /** Called with our answer to an offer, which must be sent to the peer. */
  onAnswer(description: RTCSessionDescription | null): void
  sendSignal(content: SignalContent): void
}

/** Marks a failure that the peer has caused, by sending something that cannot be applied. */
export class MalformedSignalError extends Error {}

export function throwMalformedSignal(cause: unknown): never {
  throw new MalformedSignalError('the peer sent a malformed signal', { cause })
}

export class CallConnection {
  readonly #host: FeatureHost
  readonly #listener: CallConnectionListener
  readonly #tracks = new OutgoingTracks()
  #connection: RTCPeerConnection | undefined

  constructor(host: FeatureHost, listener: CallConnectionListener) {
    this.#host = host
    this.#listener = listener
  }

  /** Undefined before `open` and after `close`. Answering an offer may replace it. */
  get current(): RTCPeerConnection | undefined {
    return this.#connection
  }

  get snapshot(): ConnectionSnapshot | undefined {
    return this.#connection && toSnapshot(this.#connection)
  }

  get isConnected(): boolean {
    return this.#connection?.connectionState === 'connected'
  }

  get isSending(): boolean {
    return !this.#tracks.isEmpty
  }

  open(configuration: RTCConfiguration): RTCPeerConnection {
    const connection = new RTCPeerConnection(configuration)
    this.#connection = connection

    connection.onnegotiationneeded = () => this.#listener.onNegotiationNeeded()

    connection.onicecandidate = ({ candidate }) => {
      if (candidate) {
        this.#listener.sendSignal({ candidate: candidate.toJSON() })
      }
    }

    connection.onconnectionstatechange = () => this.#listener.onStateChange()

    connection.ontrack = ({ streams }) => {
      for (const stream of streams) {
        this.#listener.onRemoteStream(stream)
      }
    }

    return connection
  }

  close(): void {
    this.#connection?.close()
    this.#connection = undefined
  }

  /** Rejects with a `MalformedSignalError` if the failure is the peer's fault. */
  async runOperation(
    connection: RTCPeerConnection,
    operation: CallOperation<OutgoingStreams>,
  ): Promise<void> {
    switch (operation.kind) {
      case 'updateTracks':
        return this.#tracks.update(connection, operation.outgoing)

      case 'addCandidate':
        return this.#addCandidate(connection, operation)

      case 'acceptAnswer':
        this.#listener.onTheirStreams(operation.theirStreams)
        return connection.setRemoteDescription(operation.description).catch(throwMalformedSignal)

      case 'answer': {
        const { theirStreams, description, needsNewConnection } = operation
        this.#listener.onTheirStreams(theirStreams)
        return needsNewConnection
          ? this.#answerOnNewConnection(connection, description)
          : this.#answer(connection, description)
      }

      case 'restartIce':
        connection.setConfiguration(await getConnectivity(this.#host).rtcConfiguration())
        return connection.restartIce()

      case 'requestIceRestart':
        connection.setConfiguration(await getConnectivity(this.#host).rtcConfiguration())
        return this.#listener.sendSignal({ needsIceRestart: true })
    }
  }

  async #addCandidate(
    connection: RTCPeerConnection,
    { candidate, mayFail }: { candidate: object; mayFail: boolean },
  ): Promise<void> {
    try {
      await connection.addIceCandidate(candidate)
    } catch (error) {
      // A candidate may fail if it belongs to an offer that we have ignored.
      if (!mayFail) {
        throwMalformedSignal(error)
      }
    }
  }

  async #answer(connection: RTCPeerConnection, offer: RTCSessionDescriptionInit): Promise<void> {
    try {
      // Keep our DTLS role, which Firefox might otherwise change when it answers an ICE restart.
      const sdp = withCurrentRole(offer.sdp ?? '', connection)
      await connection.setRemoteDescription({ type: 'offer', sdp })
    } catch (error) {
      throwMalformedSignal(error)
    }

    await connection.setLocalDescription()
    this.#listener.onAnswer(connection.localDescription)
  }

  /**
   * Used when both sides have made their first offer at once. Answering would roll back ours, after
   * which Chromium sometimes never connects, so we replace the connection instead.
   */
  async #answerOnNewConnection(
    old: RTCPeerConnection,
    offer: RTCSessionDescriptionInit,
  ): Promise<void> {
    const connection = this.open(old.getConfiguration())
    old.close()
    this.#tracks.moveTo(connection)

    await this.#answer(connection, offer)
    await this.#tracks.scaleVideos()
  }
}

function toSnapshot(connection: RTCPeerConnection): ConnectionSnapshot {
  const { signalingState, connectionState, remoteDescription } = connection
  return { signalingState, connectionState, hasRemoteDescription: remoteDescription !== null }
}
