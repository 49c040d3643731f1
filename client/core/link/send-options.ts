// The options and settings that decide when a link sends a reliable message, and the errors with
// which that fails.

import type { Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import { type ErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Share } from '../../../protocol/core/base/traffic.ts'
import type { Lane, SequenceName } from '../../../protocol/core/link/frames.ts'
import type { LinkSettings } from '../../../protocol/core/link/limits.ts'
import type { Gate, OutgoingMessage } from '../../../protocol/core/link/outgoing-sequence.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { Endpoint } from '../base/endpoint.ts'

/** Stands in for the name of a room in the messages of the client's own channels. */
export const NO_ROOM = ''

export interface LinkSendOptions
  extends Pick<OutgoingMessage, 'connection' | 'onProgress' | 'isAckDelayed'> {
  readonly priority?: Priority
  /**
   * The part of a bandwidth limit that the message counts against.
   *
   * Default: `live`. Streams are shaped elsewhere, and the client's own service messages must not
   * wait, so those lanes default to `exempt`.
   */
  readonly share?: Share | 'exempt'
  readonly timeoutMs?: number
  readonly signal?: AbortSignal
  /**
   * The message is withdrawn if its recipient loses access to this room, which may be `NO_ROOM`.
   */
  readonly room?: string
  /**
   * The endpoint can make us send any number of such messages, and need not acknowledge them. They
   * therefore count towards the backlog, which may abort them.
   */
  readonly isAnswer?: boolean
}

/** Applies bandwidth limits to reliable messages. A result of undefined means that none applies. */
export interface MessageShaper {
  /** Counts a channel message or a reply towards the download limit. */
  countMessage(from: Endpoint, bytes: number): void
  /**
   * Counts the bytes that have arrived in a sequence, and returns the largest window that the
   * download limit allows. If that is 0, the shaper wakes the link when it opens.
   */
  limitWindow(
    link: Endpoint & { wake(): void },
    sequence: SequenceName,
    bytes: number,
  ): number | undefined
  /** Returns the gate that holds a message back until the upload limit allows it. */
  createGate(
    link: Endpoint & { wake(): void },
    lane: Lane,
    options: LinkSendOptions,
  ): Gate | undefined
  /**
   * Resolves when a frame of this size may be sent to the edge, which forwards it to a whole room.
   */
  waitToBroadcast(bytes: number): Promise<unknown> | undefined
}

export interface StreamShaper {
  /**
   * Waits for a stream's turn to send, and resolves to the number of bytes that it may send then.
   * Returns undefined if it may send all of them at once.
   */
  waitForTurn(to: Endpoint, trafficClass: Share, bytes: number): Promise<number> | undefined
  /** Data counts as `sent` when the endpoint has acknowledged it. */
  countStreamData(endpoint: Endpoint, direction: 'sent' | 'received', bytes: number): void
}

export interface PeerLinkSettings extends LinkSettings {
  readonly shaper?: MessageShaper
  /** Limits the bandwidth of all streams, both the application's and those of features. */
  readonly streamShaper?: StreamShaper
  /** With this many direct connections, we decline further ones that only features need. */
  readonly featureLinksMax?: number
}

/** The error code and message for each reason why a receiver rejects a message. */
const REJECTIONS: Record<Rejection, { code: ErrorCode; message: string; hint?: string }> = {
  'not-in-room': {
    code: 'peer-unreachable',
    message: 'the peer is not in the room with us',
    hint: 'It may just have left.',
  },
  'not-allowed': {
    code: 'not-allowed',
    message: 'the peer rejected the message, because we lack the right to send it',
  },
  invalid: {
    code: 'declined',
    message: "the peer rejected the message, because it does not match the channel's schema",
    hint: 'The peer may use a different version of your app.',
  },
  overloaded: {
    code: 'declined',
    message: 'the peer rejected the message, because too many are incomplete or lack a listener',
  },
  unwanted: { code: 'declined', message: 'the peer rejected the message' },
}

export function sendAbortedError(signal: AbortSignal | undefined): WaypostError {
  const problem = 'send was aborted; the message may still arrive'
  return new WaypostError('aborted', problem, { cause: signal?.reason })
}

export function revokedError(): WaypostError {
  const problem = 'the peer or this client has lost access to the room'
  return new WaypostError('peer-unreachable', problem, { cause: 'revoked' })
}

export function rejectionError(cause: Rejection): WaypostError {
  const { code, message, ...options } = REJECTIONS[cause]
  return new WaypostError(code, message, { ...options, cause })
}
