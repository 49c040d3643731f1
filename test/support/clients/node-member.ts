// A member of a room on a real edge. It sends and receives frames over any WebSocket that
// implements the browser API.

import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import { type FrameKind, WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { decode, encode, type Frame, type JoinFrame } from '../../../protocol/core/wire/frames.ts'
import { createSubprotocols } from './passes.ts'

/** The part of the WebSocket API that is needed here. */
export interface SocketLike {
  binaryType: string
  send(data: Uint8Array<ArrayBuffer>): void
  close(code?: number, reason?: string): void
  addEventListener(type: 'message', listener: (event: { data: unknown }) => void): void
  addEventListener(type: 'close', listener: (event: { code: number; reason: string }) => void): void
}

export function newJoin(): JoinFrame {
  const bytes = (length: number) => crypto.getRandomValues(new Uint8Array(length))
  return {
    kind: 'join',
    version: WIRE_VERSION,
    peer: bytes(32),
    session: bytes(16),
    hello: new Uint8Array(),
    metadata: new Uint8Array(),
  }
}

export function roomUrl(edge: string, room: string): string {
  return `${edge.replace(/^http/, 'ws')}/v1/rooms/${room}`
}

export class NodeMember {
  readonly frames: Frame[] = []
  readonly closes: { readonly code: number; readonly reason: string }[] = []
  readonly socket: SocketLike
  #nextIndex = 0
  #wakeWaiter: () => void = () => {}

  constructor(socket: SocketLike) {
    this.socket = socket
    socket.binaryType = 'arraybuffer'
    socket.addEventListener('message', ({ data }) => {
      if (data instanceof ArrayBuffer) {
        this.frames.push(...splitFrames(new Uint8Array(data)).map(decode))
      }

      this.#wakeWaiter()
    })

    socket.addEventListener('close', ({ code, reason }) => {
      this.closes.push({ code, reason })
      this.#wakeWaiter()
    })
  }

  static async join(edge: string, room: string, join = newJoin()): Promise<NodeMember> {
    return new NodeMember(new WebSocket(roomUrl(edge, room), await createSubprotocols(join)))
  }

  send(frame: Frame): void {
    this.socket.send(encode(frame))
  }

  /** Returns the next frame of this kind, and skips those before it. */
  async next<Kind extends FrameKind>(kind: Kind): Promise<Extract<Frame, { kind: Kind }>> {
    for (;;) {
      while (this.#nextIndex < this.frames.length) {
        const frame = this.frames[this.#nextIndex++]!
        if (frame.kind === kind) {
          return frame as Extract<Frame, { kind: Kind }>
        }
      }

      await this.#waitForChange()
    }
  }

  async closed(): Promise<{ readonly code: number; readonly reason: string }> {
    while (this.closes.length === 0) {
      await this.#waitForChange()
    }

    return this.closes[0]!
  }

  #waitForChange(): Promise<void> {
    return new Promise((resolve) => {
      this.#wakeWaiter = resolve
    })
  }
}
