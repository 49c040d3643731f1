// A mailbox socket for edge tests, which records the frames that it receives, in order.

import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import { FRAME } from '../../../protocol/core/wire/frame-registry.ts'
import { decode, type Frame } from '../../../protocol/core/wire/frames.ts'
import {
  encodeMail,
  type HelloFrame,
  MAIL_FRAME,
  type MailFrame,
  mailSubprotocols,
} from '../../../protocol/mail/frames.ts'
import { passFor, type TestPass } from '../../support/clients/passes.ts'
import { type CloseSeen, upgrade } from '../../support/edge/socket.ts'
import type { MailOwner } from '../support/participants.ts'
import { decodeMail } from '../wire/decode.ts'

type ReceivedFrame = MailFrame | Frame
type FrameKind = ReceivedFrame['kind']

export const pathOf = ({ text, network }: Pick<MailOwner, 'text' | 'network'>, rest = '') =>
  `/v1/mailboxes/${text}${rest}?network=${network}`

export function helloOf(fields: Partial<HelloFrame> = {}): HelloFrame {
  return {
    kind: 'hello',
    version: 1,
    envelopes: 64,
    bytes: 2 ** 20,
    cursor: new Uint8Array(),
    ...fields,
  }
}

export class MailSocket {
  readonly frames: ReceivedFrame[] = []
  /** Number of binary WebSocket messages received. Each message can contain several frames. */
  messages = 0
  pongs = 0
  closed: CloseSeen | undefined
  readonly #socket: WebSocket
  #read = 0
  #waiting: (() => void)[] = []

  constructor(socket: WebSocket) {
    this.#socket = socket
    socket.addEventListener('message', ({ data }) => {
      if (typeof data === 'string') {
        this.pongs++
      } else {
        this.messages++
        for (const bytes of splitFrames(new Uint8Array(data as ArrayBuffer))) {
          this.frames.push(frameOf(bytes))
        }
      }

      this.#changed()
    })

    socket.addEventListener('close', ({ code, reason, wasClean }) => {
      this.closed = { code, reason, wasClean }
      this.#changed()
    })
    Object.assign(socket, { binaryType: 'arraybuffer' })
    socket.accept()
  }

  static async offering(path: string, offered: readonly string[]): Promise<MailSocket> {
    const { webSocket, status } = await upgrade(path, offered)
    if (webSocket === null) {
      throw new Error(`the WebSocket upgrade failed with status ${status}`)
    }

    return new MailSocket(webSocket)
  }

  static async owner(owner: MailOwner, hello: Partial<HelloFrame> = {}, pass: TestPass = {}) {
    const text = await passFor(owner.id, { network: owner.network, ...pass })
    return MailSocket.offering(pathOf(owner), mailSubprotocols(helloOf(hello), text))
  }

  send(...frames: readonly MailFrame[]): void {
    for (const frame of frames) {
      this.sendBytes(encodeMail(frame))
    }
  }

  sendBytes(bytes: Uint8Array | string): void {
    this.#socket.send(bytes)
  }

  close(code?: number): void {
    this.#socket.close(code)
  }

  /** Returns the next unread frame of this kind, and skips those before it. */
  async next<Kind extends FrameKind>(kind: Kind): Promise<Extract<ReceivedFrame, { kind: Kind }>> {
    for (;;) {
      while (this.#read < this.frames.length) {
        const frame = this.frames[this.#read++] as ReceivedFrame
        if (frame.kind === kind) {
          return frame as Extract<ReceivedFrame, { kind: Kind }>
        }
      }

      if (this.closed !== undefined) {
        throw new Error(`the socket closed (${this.closed.reason}) before a ${kind} frame arrived`)
      }

      await this.#change()
    }
  }

  async all<Kind extends FrameKind>(
    kind: Kind,
    count: number,
  ): Promise<Extract<ReceivedFrame, { kind: Kind }>[]> {
    const frames: Extract<ReceivedFrame, { kind: Kind }>[] = []
    while (frames.length < count) {
      frames.push(await this.next(kind))
    }

    return frames
  }

  of<Kind extends FrameKind>(kind: Kind): Extract<ReceivedFrame, { kind: Kind }>[] {
    return this.frames.filter((frame) => frame.kind === kind) as Extract<
      ReceivedFrame,
      { kind: Kind }
    >[]
  }

  async closing(): Promise<CloseSeen> {
    while (this.closed === undefined) {
      await this.#change()
    }

    return this.closed
  }

  /**
   * Resolves when the object has processed everything that was sent before. To detect this, it
   * sends an unexpected frame and waits for the refusal.
   */
  async settled(): Promise<void> {
    const wanted = this.of('refusal').length + 1
    this.sendBytes(Uint8Array.of(MAIL_FRAME.ready))

    while (this.of('refusal').length < wanted && this.closed === undefined) {
      await this.#change()
    }
  }

  #changed(): void {
    const waiting = this.#waiting
    this.#waiting = []

    for (const resolve of waiting) {
      resolve()
    }
  }

  #change(): Promise<void> {
    return new Promise((resolve) => this.#waiting.push(resolve))
  }
}

function frameOf(bytes: Uint8Array): ReceivedFrame {
  return bytes[0] === FRAME.refusal || bytes[0] === FRAME.pass ? decode(bytes) : decodeMail(bytes)
}
