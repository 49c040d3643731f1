// The options and settings that decide when a link sends a reliable message.

import type { Priority } from '../../../protocol/core/base/priority-queue.ts'
import type { Share } from '../../../protocol/core/base/traffic.ts'
import type { Lane } from '../../../protocol/core/link/frames.ts'
import type { LinkSettings } from '../../../protocol/core/link/limits.ts'
import type { Gate, OutgoingMessage } from '../../../protocol/core/link/outgoing-lane.ts'
import type { Endpoint } from '../base/endpoint.ts'

/** Stands in for the name of a room in the messages of the client's own channels. */
export const NO_ROOM = ''

export interface LinkSendOptions extends Pick<OutgoingMessage, 'connection' | 'onProgress'> {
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
}

/** Applies bandwidth limits to reliable messages. A result of undefined means that none applies. */
export interface MessageShaper {
  /** Counts a channel message or a reply towards the download limit. */
  countMessage(from: Endpoint, bytes: number): void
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

export interface PeerLinkSettings extends LinkSettings {
  readonly shaper?: MessageShaper
}
