// The types of `waypost/calls`.

import type { DeclaredPresence } from '../../../protocol/core/base/declarations.ts'
import type { Handle, HandleEvents, On, RoomPeer, To } from '../../host/index.ts'

/** The audio and video of a room, as returned by `openCall()`. It has the state of its room. */
export interface RoomCall<Presence extends object = DeclaredPresence> extends Handle {
  readonly ready: Promise<RoomCall<Presence>>
  /**
   * Shares a media stream with the peers in `to`, or with the whole room, including peers who join
   * later. Returns a function that stops sharing. The stream's tracks keep running after that.
   *
   * Peers also see your later changes to the stream, so use its `addTrack` and `removeTrack` to
   * switch cameras or to add video.
   *
   * @throws {WaypostError} `unsupported` without WebRTC.
   * @example
   * const camera = await navigator.mediaDevices.getUserMedia({ audio: true, video: true })
   * const stopSharing = call.share(camera)
   */
  share(stream: MediaStream, options?: ShareOptions): () => void
  /** Adds a listener, and returns a function that removes it. */
  readonly on: On<CallEvents<Presence>>
}

/** The options of `call.share()`. */
export interface ShareOptions {
  readonly to?: To | readonly To[]
  /** Anything that a message can hold, up to 3 kB. Receivers get it with the `stream` event. */
  readonly metadata?: unknown
}

/** The events of `call.on()`. */
export interface CallEvents<Presence extends object = DeclaredPresence> extends HandleEvents {
  /**
   * A peer shares a media stream. `ended` resolves when the peer stops sharing it, removes its last
   * track or leaves. `metadata` is what the peer passed to `share`, and has not been validated.
   * The event waits for the call's first listener.
   *
   * @example
   * call.on('stream', async (stream, { ended }) => {
   *   const video = Object.assign(document.createElement('video'), {
   *     srcObject: stream,
   *     autoplay: true,
   *   })
   *   document.body.append(video)
   *   await ended
   *   video.remove()
   * })
   */
  stream(
    stream: MediaStream,
    info: {
      readonly from: RoomPeer<Presence>
      readonly ended: Promise<void>
      readonly metadata: unknown
    },
  ): void
  /**
   * The call with this peer has had no path for ten seconds, so no audio or video flows. It keeps
   * trying, and `cleared` resolves when it connects or ends. `hint` is for the developer.
   *
   * @example
   * call.on('blocked', async (peer, { reason, hint, cleared }) => {
   *   console.warn(`No call with ${peer.id}: ${reason}. ${hint}`)
   *   await cleared
   * })
   */
  blocked(
    peer: RoomPeer<Presence>,
    info: {
      readonly reason: CallBlockedReason
      readonly hint: string
      readonly cleared: Promise<void>
    },
  ): void
}

/** Why a call cannot connect. The guide to calls says what to do in each case. */
export type CallBlockedReason =
  'no-answer' | 'no-turn' | 'no-credentials' | 'turn-unreachable' | 'no-path'
