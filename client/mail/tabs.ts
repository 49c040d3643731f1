// Connects the tabs of one identity. The leader (see election.ts) has the mailbox, sends the messages of the others, and passes on
// what arrives. In Node this connects the clients of one process. Other processes wait until they are elected.

import type { WaypostError } from '../../protocol/core/errors.ts'
import type { MailReceipt, Receipt } from '../core/api/types.ts'
import type { OutgoingMessage, ReceivedMessage } from '../core/features/away-handler.ts'

export type MailedMessage = Omit<OutgoingMessage, 'link' | 'signal'>

export type TabMessage =
  /** A follower asks whether there is a leader, and the leader answers. */
  | { readonly kind: 'ping' | 'pong' }
  /** This tab is the new leader. The others send it their messages again. */
  | { readonly kind: 'elected' }
  /** This tab is no longer the leader. */
  | { readonly kind: 'resigned' }
  | { readonly kind: 'send'; readonly message: MailedMessage }
  /** A link delivered this message to one device of the peer. */
  | { readonly kind: 'copy'; readonly message: MailedMessage }
  | { readonly kind: 'cancel'; readonly id: string }
  | {
      readonly kind: 'settled'
      readonly id: string
      readonly outcome: Receipt | Pick<WaypostError, 'code' | 'message' | 'hint'>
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
