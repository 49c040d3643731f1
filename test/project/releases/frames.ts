// Records the binary messages on the WebSockets between clients and the edge, and decodes them
// again with the current code.

import { vi } from 'vitest'
import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import {
  encodeFeatureMessage,
  tryDecodeFeatureMessage,
} from '../../../protocol/core/wire/feature-message.ts'
import { decode, encode } from '../../../protocol/core/wire/frames.ts'
import {
  documentFrame,
  parseDocumentFrame,
  parsePage,
  parseRead,
} from '../../../protocol/features/documents/frames.ts'
import { decodeFrames, encodeFrames } from '../../../protocol/features/topics/frames.ts'
import { encodeMail, tryDecodeMail } from '../../../protocol/mail/frames.ts'

export interface RecordedMessage {
  readonly socket: keyof typeof SOCKETS
  /** The kinds of the message's frames, as the release that recorded it understood them. */
  readonly kinds: readonly string[]
  readonly base64: string
}

interface Decoded {
  readonly kind: string
  /** The frame after it has been decoded and encoded again. */
  readonly bytes: Uint8Array
}

function accepted<Value>(value: Value | undefined): Value {
  if (value === undefined) {
    throw new Error('The decoder rejected this frame')
  }

  return value
}

/** How to decode one frame on each kind of socket, by the socket's route. */
const SOCKETS = {
  rooms(bytes: Uint8Array): Decoded {
    // A client also sends its reports to the room, when it has something to report.
    const message = tryDecodeFeatureMessage(bytes)
    if (message !== undefined) {
      return { kind: 'feature', bytes: encodeFeatureMessage(message) }
    }

    const frame = decode(bytes)
    return { kind: frame.kind, bytes: encode(frame) }
  },
  mailboxes(bytes: Uint8Array): Decoded {
    const frame = accepted(tryDecodeMail(bytes))
    return { kind: frame.kind, bytes: encodeMail(frame) }
  },
  documents(bytes: Uint8Array): Decoded {
    const { kind, number, payload } = accepted(parseDocumentFrame(bytes))
    if (kind === 'read') {
      parseRead(payload)
    }

    if (kind === 'page') {
      parsePage(payload)
    }

    return { kind, bytes: documentFrame(kind, number, payload) }
  },
  topics(bytes: Uint8Array): Decoded {
    const frames = accepted(decodeFrames(bytes, 'peer') ?? decodeFrames(bytes, 'relay'))
    return { kind: frames.map(({ kind }) => kind).join(), bytes: encodeFrames(frames) }
  },
}

export const SOCKET_ROUTES = Object.keys(SOCKETS)

/** Returns each frame of a message, together with what the current code makes of it. */
export function decodeMessage({ socket, base64 }: Omit<RecordedMessage, 'kinds'>) {
  const message = new Uint8Array(Buffer.from(base64, 'base64'))
  const frames = socket === 'topics' ? [message] : splitFrames(message)
  return frames.map((original) => ({ original, ...SOCKETS[socket](original) }))
}

/**
 * Starts recording. The returned function gives the shortest message for each combination of frame
 * kinds.
 */
export function recordMessages(): () => RecordedMessage[] {
  const seen: Omit<RecordedMessage, 'kinds'>[] = []
  class RecordingSocket extends WebSocket {
    constructor(url: URL, subprotocols?: string[]) {
      super(url, subprotocols)
      this.addEventListener('message', ({ data }) => this.#record(data))
    }

    override send(data: string | Uint8Array<ArrayBuffer>): void {
      this.#record(data)
      super.send(data)
    }

    #record(data: string | ArrayBuffer | Uint8Array): void {
      const socket = /\/v1\/(\w+)/.exec(this.url)?.[1] as RecordedMessage['socket']
      if (typeof data !== 'string' && socket in SOCKETS) {
        seen.push({ socket, base64: Buffer.from(new Uint8Array(data)).toString('base64') })
      }
    }
  }

  vi.stubGlobal('WebSocket', RecordingSocket)
  return () => {
    const longestFirst = seen
      .map((message) => ({ ...message, kinds: decodeMessage(message).map(({ kind }) => kind) }))
      .sort((one, other) => other.base64.length - one.base64.length)
    return [...new Map(longestFirst.map((each) => [`${each.socket} ${each.kinds}`, each])).values()]
  }
}
