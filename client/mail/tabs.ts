// Connects the tabs of one identity. One of them does the mail for all: it has the mailbox, sends the messages of the others, and passes on
// what arrives. In Node this connects clients of one process. Other processes wait until the mail is theirs.

import type { ErrorCode } from '../../protocol/core/errors.ts'
import type { MailReceipt, Receipt } from '../core/api/types.ts'
import type { OutgoingMessage, ReceivedMessage } from '../core/features/away-handler.ts'

export type MailedMessage = Omit<OutgoingMessage, 'byLink' | 'signal'>

export type TabMessage =
  /** A new tab asks whether another one does the mail. */
  | { readonly kind: 'hello' }
  /** This tab does the mail. Others send it their messages again. */
  | { readonly kind: 'elected' }
  | { readonly kind: 'send'; readonly message: MailedMessage }
  /** A link delivered this message to one device of the peer. */
  | { readonly kind: 'copy'; readonly message: MailedMessage }
  | { readonly kind: 'cancel'; readonly id: string }
  | {
      readonly kind: 'settled'
      readonly id: string
      readonly outcome: Receipt | { readonly code: ErrorCode; readonly message: string }
    }
  | { readonly kind: 'received'; readonly message: ReceivedMessage }
  /** The application of this tab has handled a received message. */
  | { readonly kind: 'handled'; readonly key: string }
  | { readonly kind: 'receipt'; readonly receipt: MailReceipt }

export interface MailTabs {
  post(message: TabMessage): void
  close(): void
}

/** Messages name their device, because one process may open the same identity from two directories. */
export function connectTabs(
  name: string,
  device: Promise<string>,
  receive: (message: TabMessage) => void,
): MailTabs {
  const channel = new BroadcastChannel(`waypost mail ${name}`)
  channel.onmessage = async ({ data: [from, message] }: MessageEvent<[string, TabMessage]>) => {
    if (from === (await device) && !isClosed) receive(message)
  }
  // A process in Node does not stay alive for this.
  ;(channel as { unref?: () => void }).unref?.()
  let isClosed = false
  return {
    post: (message) => {
      if (!isClosed) void device.then((from) => channel.postMessage([from, message]))
    },
    close: () => {
      isClosed = true
      void device.then(() => channel.close())
    },
  }
}
