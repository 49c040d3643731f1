// Connects the tabs of one identity. The leader (see election.ts) has the mailbox, sends the messages of the others, and passes on
// what arrives. In Node this connects the clients of one process. Other processes wait until they are elected.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { MailReceipt, Receipt } from '../core/index.ts'
import type { OutgoingMessage, ReceivedMessage } from './channel-router.ts'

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
  | { readonly kind: 'handled'; readonly from: PeerId; readonly id: string }
  | { readonly kind: 'receipt'; readonly receipt: MailReceipt }

export interface MailTabs {
  post(message: TabMessage): void
  /** Resolves when this tab has received everything that other tabs have posted so far. */
  drain(): Promise<void>
  close(): void
}

/** Messages name their device, because one process may open the same identity from two directories. */
export function connectTabs(
  name: string,
  device: Promise<string>,
  receive: (message: TabMessage) => void,
): MailTabs {
  const channel = new BroadcastChannel(`waypost mail ${name}`)
  // A channel does not hear its own messages. One from a second channel queues up behind those of the other tabs.
  const echo = new BroadcastChannel(channel.name)
  const echoId = Math.random()
  const draining: (() => void)[] = []
  channel.onmessage = async ({ data: [from, message] }: MessageEvent<[string | number, TabMessage]>) => {
    if (from === (await device) && !isClosed) receive(message)
    else if (from === echoId) draining.shift()?.()
  }
  echo.onmessage = () => {} // Node would otherwise keep every message for a later listener.
  // A process in Node does not stay alive for this.
  for (const each of [channel, echo]) (each as { unref?: () => void }).unref?.()
  let isClosed = false
  return {
    post: (message) => {
      if (!isClosed) void device.then((from) => channel.postMessage([from, message]))
    },
    drain: () =>
      new Promise((resolve) => {
        if (isClosed) return resolve()
        draining.push(resolve)
        echo.postMessage([echoId])
      }),
    close: () => {
      isClosed = true
      echo.close()
      for (const resolve of draining.splice(0)) resolve()
      void device.then(() => channel.close())
    },
  }
}
