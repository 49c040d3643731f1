// The transport that the test senders and owners use to reach an edge. The same code runs in Node
// over the network, and inside workerd, where objects can be evicted.

import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import { FRAME } from '../../../protocol/core/wire/frame-registry.ts'
import { decode, type Frame } from '../../../protocol/core/wire/frames.ts'
import type { MailFrame } from '../../../protocol/mail/frames.ts'
import { decodeMail } from '../wire/decode.ts'

export interface TestRequest {
  readonly method: string
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: Uint8Array
}

export interface TestResponse {
  readonly status: number
  /** The parsed JSON body, or undefined if the response has none. */
  readonly body: unknown
}

export interface SocketListener {
  message(bytes: Uint8Array): void
  closed(): void
}

export interface Wire {
  send(bytes: Uint8Array): void
  close(): void
}

export interface Transport {
  /** Sends a request, and rejects if there is no response. */
  request(path: string, what: TestRequest): Promise<TestResponse>
  /**
   * Opens a socket, and rejects if that fails. `receiving` is called only after the promise
   * resolves, and never after `closed`.
   */
  open(path: string, protocols: readonly string[], receiving: SocketListener): Promise<Wire>
}

export type ReceivedFrame = MailFrame | Frame

export function decodeFrames(message: Uint8Array): ReceivedFrame[] {
  return splitFrames(message).map((bytes) =>
    bytes[0] === FRAME.refusal || bytes[0] === FRAME.pass ? decode(bytes) : decodeMail(bytes),
  )
}

export const sleep = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms))

/** Edge settings that lift the limits which many senders on one machine would hit. */
export const CROWDED = {
  TEST_MAILBOX_CONTACTS_PER_SECOND: 1_000_000,
  TEST_MAILBOX_CONTACTS_BYTES_PER_SECOND: 2 ** 30,
  TEST_MAILBOX_STRANGERS_PER_SECOND: 1_000_000,
  TEST_MAILBOX_STRANGERS_BYTES_PER_SECOND: 2 ** 30,
  // A busy mailbox delays its metrics report by at most this interval, and cannot be evicted
  // meanwhile.
  REPORT_EVERY_MS: 1_000,
}

/** An edge that has not responded within this time is considered dead. */
const SILENT_MS = 10_000

export function overNetwork(url: string): Transport {
  return {
    async request(path, { method, headers = {}, body }) {
      const response = await fetch(url + path, {
        method,
        headers,
        ...(body === undefined ? {} : { body: body as Uint8Array<ArrayBuffer> }),
        signal: AbortSignal.timeout(SILENT_MS),
      })

      const text = await response.text()
      return { status: response.status, body: text === '' ? undefined : JSON.parse(text) }
    },
    open: (path, protocols, receiving) =>
      new Promise((resolve, reject) => {
        const socket = new WebSocket(url.replace(/^http/, 'ws') + path, [...protocols])
        socket.binaryType = 'arraybuffer'

        let open = false
        socket.addEventListener('open', () => {
          open = true
          resolve({
            send: (bytes) => socket.send(bytes as Uint8Array<ArrayBuffer>),
            close: () => socket.close(),
          })
        })

        socket.addEventListener('message', ({ data }) => {
          if (data instanceof ArrayBuffer) {
            receiving.message(new Uint8Array(data))
          }
        })

        socket.addEventListener('close', () => {
          if (open) {
            receiving.closed()
          } else {
            reject(new Error('the socket did not open'))
          }
        })
      }),
  }
}
